import path from "node:path";
import { exists, isQuarantined, readMemberState } from "../../cluster/identity/quarantine.js";
import { findNodeIds } from "../../cluster/nodeDirectories.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import { retryShortages } from "../../lib/shortage.js";

/**
 * Returns `NodeState.store_id`: the inode of `dataDir`, followed by the member's public key once it has a log. A new or
 * restored store has another key, and a copy has another inode. A rebuild changes neither.
 */
export async function readStoreId(dataDir: string): Promise<string> {
  const status = await retryShortages(() => nodeFs.statSync!(dataDir));
  return status === undefined ? "" : `${status.ino}/${await readPublicKey(dataDir)}`;
}

async function readPublicKey(dataDir: string): Promise<string> {
  const [id] = findNodeIds(await nodeFs.list(dataDir));
  if (id === undefined) return "";
  const directory = path.join(dataDir, `node${id}`);
  const hasStore =
    (await isQuarantined(directory)) || (await exists(nodeFs, path.join(directory, "identity")));
  return (hasStore ? await readMemberState(directory) : null)?.key.publicKey ?? "";
}
