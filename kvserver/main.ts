#!/usr/bin/env node
/** Server entry point: `node dist/kvserver/main.js ...` is equivalent to `mprpc server ...`. */
import { runProcess } from "../lib/commandLine.js";
import { command } from "./process/serverCommand.js";

void runProcess(command, process.argv.slice(2));
