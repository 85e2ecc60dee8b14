import { nativeVersion, parseClusterVersion } from "../../raft/core/clusterVersions.js";
import type { ClusterVersion, LogEntry, RaftCore } from "../../raft/core/index.js";

/** The subset of `NodeView` used here. */
interface Node {
  readonly id: number;
  readonly knownVersion: number;
  readonly core: { readonly log: Pick<RaftCore["log"], "commitIndex" | "versions"> } | null;
}

interface Raising {
  readonly index: number;
  readonly version: ClusterVersion;
}

/** Cluster version invariants. Methods return a violation message, or null. */
export class VersionRules {
  /** Set when an operator has forced a version upgrade while nodes were down. */
  isForced = false;
  /** The highest version that any leader has logged, even if its entry was lost. */
  loggedVersion = 1;
  #requestedVersion = nativeVersion;
  readonly #committed: Raising[] = [];

  get committedVersion(): number {
    return this.#committed.at(-1)?.version.version ?? 1;
  }

  /** Called before a client or an operator does anything that needs this version. */
  requested(version: number): void {
    this.#requestedVersion = Math.max(this.#requestedVersion, version);
  }

  /** Checks that a leader's `entry` does not raise the version unasked, or beyond what any node supports. */
  logged(entry: LogEntry, nodes: readonly Node[]): string | null {
    const raised = parseClusterVersion(entry);
    if (raised === undefined) return null;
    this.loggedVersion = Math.max(this.loggedVersion, raised.version);
    // The initial version entry is exempt, because a new cluster's leader does not wait to hear from all members.
    if (entry.index === 1) return null;
    if (raised.version > this.#requestedVersion)
      return `the version was raised to ${raised.version}, but nobody asked for it`;
    if (this.isForced) return null;
    const old = nodes.find(({ knownVersion }) => knownVersion < raised.version);
    if (old === undefined) return null;
    return `the version was raised to ${raised.version}, but node ${old.id} supports only ${old.knownVersion}`;
  }

  committed(entry: LogEntry): void {
    const version = parseClusterVersion(entry);
    if (version !== undefined) this.#committed.push({ index: entry.index, version });
  }

  /** Checks that all nodes have the same version at the same index, including after a restart or snapshot. */
  differs({ id, core }: Node): string | null {
    const { commitIndex, versions } = core!.log;
    const version = versions.at(commitIndex);
    const raised = this.#committed.findLast(({ index }) => index <= commitIndex)?.version;
    const isSame =
      version.version === (raised?.version ?? 1) &&
      (raised === undefined || raised.id.every((byte, at) => byte === version.id[at]));
    if (isSame) return null;
    return `node ${id} has version ${version.version} at index ${commitIndex}, expected ${raised?.version ?? 1}`;
  }
}
