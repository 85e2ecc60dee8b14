import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { ClusterKey } from "../../raft/handshake/clusterKey.js";

export async function newClusterKey(): Promise<ClusterKey> {
  const directory = await mkdtemp(path.join(tmpdir(), "cluster-key-"));
  const file = path.join(directory, "cluster.key");
  try {
    await ClusterKey.create(file);
    return await ClusterKey.load(file);
  } finally {
    await rm(directory, { recursive: true });
  }
}
