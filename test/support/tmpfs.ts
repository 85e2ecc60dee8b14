import { mkdir } from "node:fs/promises";
import type { ProcessCluster } from "./processCluster.js";
import { execute } from "./subprocess.js";
import { reportMissing } from "./tools.js";

/** A small real file system that a test can fill. Only root can mount one. */

export class Tmpfs {
  readonly path: string;

  private constructor(path: string) {
    this.path = path;
  }

  /**
   * Mounts a file system of `kibibytes` at `path`. Returns the reason if that is not possible, so
   * that the test can skip.
   */
  static async mount(path: string, kibibytes: number): Promise<Tmpfs | string> {
    if (process.getuid?.() !== 0) return reportMissing("only root can mount a file system");
    await mkdir(path, { recursive: true });
    try {
      await execute("mount", ["-t", "tmpfs", "-o", `size=${kibibytes}k`, "tmpfs", path]);
      return new Tmpfs(path);
    } catch (error) {
      return reportMissing(`mount failed: ${(error as Error).message.trim()}`);
    }
  }

  async resize(kibibytes: number): Promise<void> {
    await execute("mount", ["-o", `remount,size=${kibibytes}k`, this.path]);
  }

  /** Succeeds even while files are open. */
  async unmount(): Promise<void> {
    await execute("umount", ["-l", this.path]);
  }
}

/** Puts each node's data directory on its own tmpfs. Returns the reason if that is not possible. */
export async function mountSmallDisks(
  cluster: ProcessCluster,
  kibibytes: number,
): Promise<Tmpfs[] | string> {
  const disks: Tmpfs[] = [];
  for (const id of cluster.nodes.keys()) {
    const disk = await Tmpfs.mount(cluster.nodeDir(id), kibibytes);
    if (typeof disk === "string") return disk;
    cluster.defer(() => disk.unmount());
    disks.push(disk);
  }
  return disks;
}
