import { execFile, spawn, type ChildProcess, type SpawnOptions } from "node:child_process";
import { once } from "node:events";
import { promisify } from "node:util";
import { closeLater } from "./cleanup.js";
import { eventually } from "./eventually.js";

export const execute = promisify(execFile);

/** A process, by default of Node.js, whose output is captured. It is killed when the test finishes. */
export class Subprocess {
  readonly child: ChildProcess;
  /** Resolves after all output has arrived; null if a signal terminated the process. */
  readonly exitCode: Promise<number | null>;
  out = "";
  err = "";

  constructor(args: readonly string[], options: SpawnOptions = {}, program = process.execPath) {
    this.child = spawn(program, args, options);
    this.child.stdout!.setEncoding("utf8").on("data", (text: string) => (this.out += text));
    this.child.stderr!.setEncoding("utf8").on("data", (text: string) => (this.err += text));
    this.exitCode = new Promise((resolve) => this.child.once("close", resolve));
    closeLater(() => this.#kill());
  }

  /** Waits for the exit, so that the process no longer writes to the test's directory when that is deleted. */
  async #kill(): Promise<void> {
    if (this.child.kill("SIGKILL")) await once(this.child, "exit");
  }

  prints(text: string): Promise<true> {
    return eventually(`the output to contain ${text}`, async () => this.out.includes(text)).catch(
      (error: Error) => {
        throw new Error(
          `${error.message}\nstdout: ${this.out.slice(-2_000)}\nstderr: ${this.err.slice(-2_000)}`,
        );
      },
    );
  }

  /** Writes `input` to stdin, if there is any, and waits for the process to exit. */
  async result(input?: string | Uint8Array) {
    if (input !== undefined) this.child.stdin!.end(input);
    return { code: await this.exitCode, out: this.out, err: this.err };
  }
}
