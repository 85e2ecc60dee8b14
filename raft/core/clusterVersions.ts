import { getU32, putU32 } from "../../lib/bytes.js";
import { LoggedValue } from "./loggedValue.js";
import type { ClusterVersion, LogEntry, SnapshotMeta } from "./types.js";

/** Values of `LogEntry.type`, as encoded on the wire and on disk. Ordinary commands have no type. */
export const EntryType = {
  /** Upgrades the cluster version. The payload is the 4-byte version followed by the cluster ID. */
  clusterVersion: 1,
  /** A membership change. The payload is an encoded `Members` record. */
  members: 2,
} as const;

export const clusterIdBytes = 16;

/** C++-compatible mode: the log holds only commands, and the cluster has no ID. */
export const firstVersion: ClusterVersion = { version: 1, id: new Uint8Array(clusterIdBytes) };

/** Native mode: the log may also contain typed entries. A cluster reaches it by itself, and higher ones on demand. */
export const nativeVersion = 2;

/** The obstacle to a version that a member's binary does not support. */
export function describeOldNode(id: number): string {
  return `node ${id} runs an older release: upgrade it`;
}

/** Converts `Members.clusterId` to `ClusterVersion.id`, which is all zeros for a cluster without an ID. */
export function decodeClusterId(hex = ""): Uint8Array {
  return firstVersion.id.map((_, at) => Number.parseInt(hex.slice(2 * at, 2 * at + 2) || "0", 16));
}

/** Fatal: the cluster uses a version or entry type that this binary does not support. */
export class UnknownVersionError extends Error {
  override readonly name = "UnknownVersionError";

  constructor(what: string) {
    super(`${what}: upgrade this node`);
  }
}

export function versionEntry(
  index: number,
  term: number,
  { version, id }: ClusterVersion,
): LogEntry {
  const command = new Uint8Array(4 + clusterIdBytes);
  putU32(command, 0, version);
  command.set(id, 4);
  return { index, term, command, type: EntryType.clusterVersion };
}

/** Returns the cluster version that the entry sets, or undefined for other entries. */
export function parseClusterVersion({
  index,
  type,
  command,
}: LogEntry): ClusterVersion | undefined {
  if (type === undefined || type === EntryType.members) return undefined;
  if (type !== EntryType.clusterVersion || command.length < 4 + clusterIdBytes)
    throw new UnknownVersionError(`log entry ${index} has unknown type ${type}`);
  return { version: getU32(command, 0), id: command.slice(4, 4 + clusterIdBytes) };
}

/**
 * Tracks the cluster version at each log index. Throws `UnknownVersionError` as soon as an unsupported version is
 * encountered, whether at startup, in an entry or in a snapshot.
 */
export class ClusterVersions {
  readonly #known: number;
  readonly #versions: LoggedValue<ClusterVersion>;

  /** @param known the highest version that this binary supports. */
  constructor({ index, clusterVersion = firstVersion }: SnapshotMeta, known: number) {
    this.#known = known;
    this.#versions = new LoggedValue(index, this.assertSupported(clusterVersion));
  }

  /** The version as of the last log entry, which may be uncommitted. */
  get newest(): ClusterVersion {
    return this.#versions.newest.value;
  }

  /** Returns the version as of `index`, which must not precede the snapshot. */
  at(index: number): ClusterVersion {
    return this.#versions.at(index);
  }

  /** Called when a typed entry is appended to the log. */
  add(entry: LogEntry): void {
    const version = parseClusterVersion(entry);
    if (version !== undefined) this.#versions.set(entry.index, this.assertSupported(version));
  }

  /** Called when the log is truncated starting at index `from`. */
  truncate(from: number): void {
    this.#versions.truncate(from);
  }

  /** Called when a snapshot replaces the log. */
  restore({ index, clusterVersion = firstVersion }: SnapshotMeta): void {
    this.#versions.restore(index, this.assertSupported(clusterVersion));
  }

  /** Returns `version`. @throws UnknownVersionError if this binary does not support it. */
  assertSupported(version: ClusterVersion): ClusterVersion {
    if (version.version <= this.#known) return version;
    const what = `the cluster version is ${version.version}, but this binary supports only up to ${this.#known}`;
    throw new UnknownVersionError(what);
  }
}
