/** Lets a system call of a real node fail: see failingDisk.c. */
import { execFile } from "node:child_process";
import { access, rename, rm, writeFile } from "node:fs/promises";
import { constants } from "node:os";
import path from "node:path";
import { promisify } from "node:util";
import { root } from "../support/processCluster.js";
import { reportMissing } from "../support/tools.js";

const execute = promisify(execFile);
const source = path.join(root, "test/process/failingDisk.c");

export type DiskCall = "fdatasync" | "pwrite" | "pread";

export class FailingDisk {
  readonly id: number;
  /** A command for bash, which then starts the node. */
  readonly shell: string;
  readonly #order: string;

  private constructor(id: number, library: string, order: string) {
    this.id = id;
    this.shell = `export LD_PRELOAD='${library}' FAILING_DISK='${order}'`;
    this.#order = order;
  }

  /** For node `id`, with files in `folder`. Returns the reason if that is impossible here. */
  static async make(folder: string, id: number): Promise<FailingDisk | string> {
    if (process.platform !== "linux") return reportMissing(`no LD_PRELOAD on ${process.platform}`);
    const library = path.join(folder, "failingDisk.so");
    try {
      await access(library).catch(() =>
        execute("gcc", ["-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"]),
      );
    } catch (error) {
      return reportMissing(`gcc: ${(error as Error).message.split("\n")[0]}`);
    }
    return new FailingDisk(id, library, path.join(folder, `order-${id}`));
  }

  /** Only the next `call` on a file whose path contains `part` fails, with `errno`. */
  async fail(call: DiskCall, errno: "EIO" | "ENOSPC", part: string): Promise<void> {
    await this.#give(`${call} ${constants.errno[errno]} ${part}`);
  }

  /** Each `call` on such a file waits until `goOn` is called. */
  async stall(call: DiskCall, part: string): Promise<void> {
    await this.#give(`${call} 0 ${part}`);
  }

  /** Each `call` on such a file takes `ms` longer until `goOn` is called. */
  async slow(call: DiskCall, ms: number, part: string): Promise<void> {
    await this.#give(`${call} -${ms} ${part}`);
  }

  async goOn(): Promise<void> {
    await rm(this.#order);
  }

  async #give(order: string): Promise<void> {
    await writeFile(`${this.#order}.new`, `${order}\n`);
    await rename(`${this.#order}.new`, this.#order);
  }
}
