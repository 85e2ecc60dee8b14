import { spawn, type ChildProcess } from "node:child_process";
import { closeSync, openSync, writeSync } from "node:fs";
import { systemError } from "../../lib/files/storageError.js";
import { platform } from "../../lib/platform.js";
import { exitCodes } from "../commandLine.js";

/** Exit status of a node's process. */
export interface ChildExit {
  /** For messages: "with code 1" or "with signal SIGKILL". */
  readonly how: string;
  /** Whether the node exited because it was removed from the cluster. */
  readonly wasRemoved: boolean;
  /** The last line written to stderr, or "". */
  readonly lastError: string;
}

const errorBytesKept = 4096;

/**
 * Runs a node as a child process, with its output redirected to a log file. The child has its own process group, so
 * that Ctrl-C reaches only the launcher, which then stops the nodes gracefully.
 */
export class ChildNode {
  readonly id: number;
  readonly logFile: string;
  /** Resolves when the process exits; never rejects. */
  readonly ended: Promise<ChildExit>;
  readonly #child: ChildProcess;
  readonly #log: number;
  #errors = "";
  #exit: ChildExit | null = null;

  /** @param script the path of the script that runs the node, and its arguments. */
  constructor(id: number, script: readonly string[], logFile: string) {
    this.id = id;
    this.logFile = logFile;
    try {
      this.#log = openSync(logFile, "a");
    } catch (error) {
      throw systemError(error, "open", logFile);
    }
    this.#child = spawn(process.execPath, script, {
      detached: true,
      // On Windows, a detached process would otherwise open its own console window.
      windowsHide: true,
      // `stopWhenParentDies` uses the IPC channel to detect that the launcher has exited.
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

  /** Undefined if the process could not be spawned. */
  get pid(): number | undefined {
    return this.#child.pid;
  }

  /** Null while the process is running. */
  get exited(): ChildExit | null {
    return this.#exit;
  }

  onAdminProblem(listener: (problem: string) => void): void {
    this.#child.on("message", (message) => typeof message === "string" && listener(message));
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
      // Ignore write errors such as a full disk: crashing the launcher would stop all nodes.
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
