import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, openSync, writeSync } from "node:fs";
import { exitCodes } from "../../lib/commandLine.js";
import { platform } from "../../lib/platform.js";

/** How the process of a node ended. */
export interface ChildExit {
  /** "with code 1", "with signal SIGKILL". */
  readonly how: string;
  /** The cluster has removed the node. */
  readonly wasRemoved: boolean;
  /** The last line on its stderr, or "". */
  readonly lastError: string;
}

const errorBytesKept = 4096;

/**
 * One node as a child process. Its output goes to a log file. The node leads a process group of its
 * own, so that Ctrl-C reaches only the launcher, which then stops the nodes in good order.
 */
export class ChildNode {
  readonly id: number;
  readonly logFile: string;
  /** Never rejects. */
  readonly ended: Promise<ChildExit>;
  readonly #child: ChildProcess;
  readonly #log: number;
  #errors = "";
  #exit: ChildExit | null = null;

  /** @param script the path of the script that runs the node, and its arguments. */
  constructor(id: number, script: readonly string[], logFile: string) {
    this.id = id;
    this.logFile = logFile;
    this.#log = openSync(logFile, "a");
    this.#child = spawn(process.execPath, script, {
      detached: true,
      // On Windows a detached process would get a console window of its own.
      windowsHide: true,
      // The channel is what `stopWhenParentDies` listens to.
      stdio: ["ignore", this.#log, "pipe", "ipc"],
    });
    this.#child.stderr?.on("data", (chunk: Buffer) => this.#keepError(chunk));
    this.ended = new Promise((resolve) => {
      this.#child.once("error", (error) =>
        resolve(this.#end(`before it started: ${error.message}`, null)),
      );
      this.#child.once("close", (code, signal) =>
        resolve(this.#end(signal === null ? `with code ${code}` : `with signal ${signal}`, code)),
      );
    });
  }

  /** Undefined when the process could not be started. */
  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** Null while the process runs. */
  get exited(): ChildExit | null {
    return this.#exit;
  }

  stop(): void {
    if (this.#exit === null) platform.stopChild(this.#child);
  }

  kill(): void {
    if (this.#exit === null) this.#child.kill("SIGKILL");
  }

  #keepError(chunk: Buffer): void {
    try {
      writeSync(this.#log, chunk);
    } catch {
      // The disk with the log file may be full. That must not end this process, or all nodes would stop with it.
    }
    this.#errors = (this.#errors + chunk.toString()).slice(-errorBytesKept);
  }

  #end(how: string, code: number | null): ChildExit {
    if (this.#exit === null) {
      closeSync(this.#log);
      const lines = this.#errors.split("\n").filter((line) => line.trim() !== "");
      const lastError = lines.at(-1)?.trim() ?? "";
      this.#exit = { how, wasRemoved: code === exitCodes.removed, lastError };
    }
    return this.#exit;
  }
}
