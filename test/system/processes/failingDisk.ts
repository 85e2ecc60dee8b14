/** Injects system call failures into a real node; see failingDisk.c. */

import { existsSync } from "node:fs";
import { rename, rm, writeFile } from "node:fs/promises";
import { constants } from "node:os";
import path from "node:path";
import { root, type ProcessCluster } from "../../support/processCluster.js";
import { execute } from "../../support/subprocess.js";
import { reportMissing } from "../../support/tools.js";

const source = path.join(root, "test/system/processes/failingDisk.c");

export type DiskCall = "fdatasync" | "pwrite" | "pread";

type Processes = Pick<ProcessCluster, "dir" | "shells"> & { readonly nodes: readonly unknown[] };

export class FailingDisk {
  readonly #order: string;

  private constructor(order: string) {
    this.#order = order;
  }

  /** Returns one disk per node, effective from the node's next start, or the reason why injection is unavailable. */
  static async install({ dir, nodes, shells }: Processes): Promise<FailingDisk[] | string> {
    if (process.platform !== "linux") return reportMissing(`no LD_PRELOAD on ${process.platform}`);
    const library = path.join(dir, "failingDisk.so");
    try {
      await execute("gcc", ["-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"]);
    } catch (error) {
      return reportMissing(`gcc: ${(error as Error).message.split("\n")[0]}`);
    }
    return nodes.map((_, id) => {
      const order = path.join(dir, `order-${id}`);
      shells[id] = `export LD_PRELOAD='${library}' FAILING_DISK='${order}'`;
      return new FailingDisk(order);
    });
  }

  /** Only the next `call` on a file whose path contains `part` fails, with `errno`. */
  async fail(call: DiskCall, errno: "EIO" | "ENOSPC", part: string): Promise<void> {
    await this.#give(`${call} ${constants.errno[errno]} ${part}`);
  }

  /** Blocks each `call` on a matching file until `resume` is called. */
  async stall(call: DiskCall, part: string): Promise<void> {
    await this.#give(`${call} 0 ${part}`);
  }

  /** True once `stall` has blocked a call. */
  get hasStalled(): boolean {
    return existsSync(`${this.#order}.stalled`);
  }

  /** Delays each `call` on a matching file by `ms` until `resume` is called. */
  async slow(call: DiskCall, ms: number, part: string): Promise<void> {
    await this.#give(`${call} -${ms} ${part}`);
  }

  async resume(): Promise<void> {
    await rm(this.#order);
  }

  async #give(order: string): Promise<void> {
    await writeFile(`${this.#order}.new`, `${order}\n`);
    await rename(`${this.#order}.new`, this.#order);
  }
}
