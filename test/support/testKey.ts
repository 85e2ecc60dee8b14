import { mkdtemp, readFile, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { ClusterKey } from "../../raft/transport/clusterKey.js";

/** Generates a cluster key. If `of` is given, the new key belongs to the same cluster. */
export async function newClusterKey(of?: ClusterKey): Promise<ClusterKey> {
  const directory = await mkdtemp(path.join(tmpdir(), "cluster-key-"));
  const file = path.join(directory, "cluster.key");
  try {
    await ClusterKey.create(file);
    if (of !== undefined) {
      const id = `clusterId=${of.clusterId.toString("hex")}`;
      await writeFile(file, (await readFile(file, "utf8")).replace(/clusterId=.*/, id));
    }
    return await ClusterKey.load(file);
  } finally {
    await rm(directory, { recursive: true });
  }
}
