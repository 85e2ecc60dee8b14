import { getU32, putU32 } from "../../lib/bytes.js";
import { LoggedValue } from "./loggedValue.js";
import type { ClusterVersion, LogEntry, SnapshotMeta } from "./types.js";

/** Values of `Entry.type`, also on the wire and on disk. The entries of commands have no type. */
export const EntryType = {
  /** Raises the version of the cluster. The command is the version in 4 bytes, and the id. */
  clusterVersion: 1,
  /** Changes the members of the cluster. The command is a `Members` record. */
  members: 2,
} as const;

export const clusterIdBytes = 16;

/** C++-compatible mode: the log holds only commands, and the cluster has no id. */
export const firstVersion: ClusterVersion = { version: 1, id: new Uint8Array(clusterIdBytes) };

/** Native mode: the log can also hold the typed entries. Later versions are for rolling upgrades. */
export const nativeVersion = 2;

/** The id is all zeros until a leader has logged one: in C++-compatible mode, and right after a restore. */
export function hasClusterId({ id }: ClusterVersion): boolean {
  return id.some((byte) => byte !== 0);
}

/** The cluster uses something that this program does not know, so that it must not run. */
export class UnknownVersionError extends Error {
  override readonly name = "UnknownVersionError";

  constructor(what: string) {
    super(`${what}: install a newer version of this program`);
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

/** The version to which this entry raises that of the cluster; undefined for other entries. */
export function clusterVersionOf({ index, type, command }: LogEntry): ClusterVersion | undefined {
  if (type === undefined || type === EntryType.members) return undefined;
  if (type !== EntryType.clusterVersion || command.length < 4 + clusterIdBytes)
    throw new UnknownVersionError(`entry ${index} of the log has the unknown type ${type}`);
  return { version: getU32(command, 0), id: command.slice(4, 4 + clusterIdBytes) };
}

/**
 * The version of the cluster at each entry of a log. Throws an `UnknownVersionError` as soon as the log
 * reaches a version that this program does not know: at the start, with an entry or with a snapshot.
 */
export class ClusterVersions {
  readonly #known: number;
  readonly #versions: LoggedValue<ClusterVersion>;

  /** @param known the newest version that this program knows. */
  constructor({ index, clusterVersion = firstVersion }: SnapshotMeta, known: number) {
    this.#known = known;
    this.#versions = new LoggedValue(index, this.mustKnow(clusterVersion));
  }

  /** The version after the last entry of the log, which may not be committed. */
  get newest(): ClusterVersion {
    return this.#versions.newest.value;
  }

  /** The version after the entry at `index`, which the snapshot before the log does not include. */
  at(index: number): ClusterVersion {
    return this.#versions.at(index);
  }

  /** An entry with a type was added to the log. */
  add(entry: LogEntry): void {
    const version = clusterVersionOf(entry);
    if (version !== undefined) this.#versions.set(entry.index, this.mustKnow(version));
  }

  /** The entries from `from` on were removed. */
  truncate(from: number): void {
    this.#versions.truncate(from);
  }

  /** A snapshot replaces the log. */
  restore({ index, clusterVersion = firstVersion }: SnapshotMeta): void {
    this.#versions.restore(index, this.mustKnow(clusterVersion));
  }

  /** Returns `version`. @throws UnknownVersionError if it is too new for this program. */
  mustKnow(version: ClusterVersion): ClusterVersion {
    if (version.version <= this.#known) return version;
    const what = `the cluster has version ${version.version}, this program knows ${this.#known}`;
    throw new UnknownVersionError(what);
  }
}
