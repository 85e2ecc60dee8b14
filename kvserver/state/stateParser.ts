/** Reads the records of a snapshot (see `stateSnapshot.ts`) while its bytes arrive. */
import { allocateBytes } from "../store/freshBytes.js";
import type { AccessRecord } from "./accessRecord.js";
import type { SharedLease } from "./sharedLeases.js";
import type { SessionRecord } from "./sessionTable.js";
import {
  accessBodyBytes,
  accessHeadBytes,
  decodeAccessRecord,
  decodeHeader,
  decodeLease,
  decodeSession,
  headerBytes,
  leaseBytes,
  readVersion,
  sessionBodyBytes,
  sessionHeadBytes,
  SnapshotFormatError,
  versionBodyBytes,
  versionHeadBytes,
  type SnapshotHeader,
  type VersionRecord,
} from "./snapshotRecords.js";

/** Gets the records in their order. Byte arrays are views, valid until the call returns. */
export interface StateVisitor {
  header(header: SnapshotHeader): void;
  /** Called only if there are users, or were some once. */
  access(record: AccessRecord): void;
  lease(lease: SharedLease): void;
  session(session: SessionRecord): void;
  change(change: VersionRecord): void;
  pair(pair: VersionRecord): void;
}

export const ignoreRecords: StateVisitor = {
  header: () => {},
  access: () => {},
  lease: () => {},
  session: () => {},
  change: () => {},
  pair: () => {},
};

/** Records of one kind, one after the other. Each has a head of fixed size, and a body. */
interface Section {
  /** Records that are still to come. */
  left: number;
  readonly headBytes: number;
  /** The size of the body, by the head that begins at `at`. */
  readonly bodyBytes: (bytes: Uint8Array, at: number) => number;
  readonly take: (bytes: Uint8Array, at: number, end: number) => void;
}

export class StateParser {
  readonly #visitor: StateVisitor;
  /** The sections that are still to come, the next one last. */
  #sections: Section[];
  /** The beginning of a record that arrives in pieces. */
  #partial: Uint8Array | null = null;
  #partialBytes = 0;

  constructor(visitor: StateVisitor) {
    this.#visitor = visitor;
    this.#sections = [
      {
        left: 1,
        headBytes: headerBytes,
        bodyBytes: () => 0,
        take: (bytes, at, end) => this.#begin(decodeHeader(bytes.subarray(at, end))),
      },
    ];
  }

  /** @throws SnapshotFormatError; the parser can't be used after that. */
  push(chunk: Uint8Array): void {
    let at = 0;
    for (let section = this.#section(); section !== undefined; section = this.#section()) {
      if (this.#partial === null) at = takeWhole(section, chunk, at);
      if (section.left === 0) continue;
      if (at === chunk.length) return;
      at = this.#gather(section, chunk, at);
    }
    if (at < chunk.length)
      throw new SnapshotFormatError("there are more bytes after the end of the snapshot");
  }

  /** @throws SnapshotFormatError when something is missing. */
  finish(): void {
    if (this.#section() !== undefined) throw new SnapshotFormatError("the snapshot is cut off");
  }

  /** The section of the next record; undefined at the end. */
  #section(): Section | undefined {
    while (this.#sections.at(-1)?.left === 0) this.#sections.pop();
    return this.#sections.at(-1);
  }

  /** Adds what has arrived of a record, and takes the record when it is whole. Returns the place after it. */
  #gather(section: Section, chunk: Uint8Array, at: number): number {
    const { headBytes } = section;
    let record = (this.#partial ??= allocateBytes(headBytes));
    const end = Math.min(chunk.length, at + record.length - this.#partialBytes);
    record.set(chunk.subarray(at, end), this.#partialBytes);
    this.#partialBytes += end - at;
    if (this.#partialBytes === headBytes) {
      const head = record;
      record = allocateBytes(headBytes + section.bodyBytes(head, 0));
      record.set(head);
      this.#partial = record;
    }
    if (this.#partialBytes < record.length) return end;
    this.#partial = null;
    this.#partialBytes = 0;
    section.left--;
    section.take(record, 0, record.length);
    return end;
  }

  #begin(header: SnapshotHeader): void {
    const { sessionCount, keyCount } = header;
    this.#visitor.header(header);
    this.#sections = [
      this.#versions(keyCount, (pair) => this.#visitor.pair(pair)),
      this.#versions(header.changeCount, (change) => this.#visitor.change(change)),
      this.#sessions(sessionCount),
      this.#leases(header.leaseCount),
      this.#access(header.hasAccess ? 1 : 0),
    ];
  }

  #access(left: number): Section {
    return {
      left,
      headBytes: accessHeadBytes,
      bodyBytes: accessBodyBytes,
      take: (bytes, at, end) => this.#visitor.access(decodeAccessRecord(bytes.subarray(at, end))),
    };
  }

  #leases(left: number): Section {
    return {
      left,
      headBytes: leaseBytes,
      bodyBytes: () => 0,
      take: (bytes, at, end) => this.#visitor.lease(decodeLease(bytes.subarray(at, end))),
    };
  }

  #sessions(left: number): Section {
    return {
      left,
      headBytes: sessionHeadBytes,
      bodyBytes: sessionBodyBytes,
      take: (bytes, at, end) => this.#visitor.session(decodeSession(bytes.subarray(at, end))),
    };
  }

  #versions(left: number, visit: (version: VersionRecord) => void): Section {
    return {
      left,
      headBytes: versionHeadBytes,
      bodyBytes: versionBodyBytes,
      take: (bytes, at) => visit(readVersion(bytes, at)),
    };
  }
}

/** Takes the records that lie in the chunk as a whole, from `from` on. Returns the place after them. */
function takeWhole(section: Section, chunk: Uint8Array, from: number): number {
  let at = from;
  while (section.left > 0 && at + section.headBytes <= chunk.length) {
    const end = at + section.headBytes + section.bodyBytes(chunk, at);
    if (end > chunk.length) break;
    section.left--;
    section.take(chunk, at, end);
    at = end;
  }
  return at;
}
