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
 * Flags of Node.js for a node. Sizes of memory are in MiB.
 *
 * - The young generation has two halves of 4; the default is up to 16. A collection copies the objects
 *   that survive, so larger halves mean longer pauses and more memory.
 * - The old generation is first collected at 64. By default it is collected each time it has grown by
 *   16, buffers included: with values of 1 MiB that was after every third put.
 * - With a maximum of 1000, V8 lets the old generation grow less between two collections than it does with
 *   the default. A node needs about 20: its data is outside of V8's heap.
 * - V8 compiles a function together with the small ones that it calls, up to 920 bytes of bytecode. With 3,000,
 *   single gets are 6 % faster, and most other calls a little.
 */
export const nodeFlags = [
  "--min-semi-space-size=4",
  "--max-semi-space-size=4",
  "--initial-old-space-size=64",
  "--max-old-space-size=1000",
  "--max-inlined-bytecode-size-cumulative=3000",
];

/**
 * Variables for the allocator of the C library, as glibc names them. The store takes its memory in pieces of 256 KiB.
 * By default, glibc soon serves such pieces from a heap that can hardly shrink. With these settings it maps each
 * piece from the kernel, and returns it when it is freed.
 */
export const allocatorSettings = {
  MALLOC_MMAP_THRESHOLD_: "262144",
  /** Without it, the heap would shrink and grow all the time. */
  MALLOC_TRIM_THRESHOLD_: "16777216",
  /**
   * The allocator maps at most this many pieces and takes any more from the heap, because the kernel allows a process
   * only 65,530 memory mappings in all.
   */
  MALLOC_MMAP_MAX_: "16384",
  /** By default each of V8's threads gets a heap of its own, and keeps there what it has freed: 20 MiB together. */
  MALLOC_ARENA_MAX: "1",
};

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
    // Does not override sizes that the operator has chosen.
    const isChosen = (process.env["NODE_OPTIONS"] ?? "").includes("-space-size");
    const flags = nodeFlags.filter((flag) => !isChosen || !flag.includes("-space-size"));
    this.#child = spawn(process.execPath, [...flags, ...script], {
      env: { ...allocatorSettings, ...process.env },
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
