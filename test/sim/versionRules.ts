import { clusterVersionOf } from "../../raft/core/clusterVersions.js";
import type { ClusterVersion, LogEntry, RaftCore } from "../../raft/core/index.js";

/** The part of a `NodeView` that matters here. */
interface Node {
  readonly id: number;
  readonly knownVersion: number;
  readonly core: { readonly log: Pick<RaftCore["log"], "commitIndex" | "versions"> } | null;
}

interface Raising {
  readonly index: number;
  readonly version: ClusterVersion;
}

/** The rules for the version of the cluster. The methods return what is wrong, or null. */
export class VersionRules {
  /** An operator has raised the version without the nodes that were gone. */
  isForced = false;
  readonly #committed: Raising[] = [];

  /** A leader has logged `entry`. It must not raise the version past what a node's program knows. */
  logged(entry: LogEntry, nodes: readonly Node[]): string | null {
    const raised = clusterVersionOf(entry);
    // The first leader of a cluster does not wait for the members that it has not heard from.
    if (raised === undefined || this.isForced || entry.index === 1) return null;
    const old = nodes.find(({ knownVersion }) => knownVersion < raised.version);
    if (old === undefined) return null;
    return `the version was raised to ${raised.version}, but node ${old.id} knows ${old.knownVersion}`;
  }

  committed(entry: LogEntry): void {
    const version = clusterVersionOf(entry);
    if (version !== undefined) this.#committed.push({ index: entry.index, version });
  }

  /** All nodes have the same version at the same index, also after a restart and from a snapshot. */
  differs({ id, core }: Node): string | null {
    const { commitIndex, versions } = core!.log;
    const version = versions.at(commitIndex);
    const raised = this.#committed.findLast(({ index }) => index <= commitIndex)?.version;
    const isSame =
      version.version === (raised?.version ?? 1) &&
      (raised === undefined || raised.id.every((byte, at) => byte === version.id[at]));
    if (isSame) return null;
    return `node ${id} has version ${version.version} at ${commitIndex}, not ${raised?.version ?? 1}`;
  }
}
