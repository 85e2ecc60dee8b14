import path from "node:path";
import { matchAcrossCopies } from "../../lib/errors.js";

/** This node was removed from the cluster. */
export class RemovedError extends Error {
  /** Identifies the class in logs and stack traces. */
  override readonly name = "RemovedError";
  /** Stable across releases, unlike the message. */
  readonly code = "REMOVED";

  /** @internal */
  constructor(node: number, dataDir: string) {
    const directory = path.join(dataDir, `node${node}`);
    super(
      `node ${node} was removed from the cluster, or replaced by another data directory, according to its peers. Keep ${directory} until "npx mprpc-raft member list" shows that the cluster is healthy without it. To use the machine again, add it as a new node (see "npx mprpc-raft docs members adding-a-node"), or start the embedded node with an empty dataDir`,
    );
  }

  static {
    matchAcrossCopies(this, "RemovedError");
  }
}
