/** Streaming parser for snapshot records (see `stateSnapshot.ts`). */

import { SnapshotFormatError } from "../../cluster/rawStateMachine.js";
import { allocateBytes } from "../../lib/freshBytes.js";
import type { SavedChange } from "../mvcc/versionedStore.js";
import type { LeaseRecord } from "./leases.js";
import type { SessionRecord } from "./sessionTable.js";
import {
  accessBodyBytes,
  accessHeadBytes,
  changeBodyBytes,
  creationBytes,
  decodeAccessRecord,
  decodeHeader,
  decodeLease,
  decodeSession,
  getVersionHeadBytes,
  headerBytes,
  leaseBodyBytes,
  leaseHeadBytes,
  readChange,
  readVersion,
  sessionBodyBytes,
  sessionHeadBytes,
  versionBodyBytes,
  type LinkedRecord,
  type SnapshotHeader,
} from "./snapshotRecords.js";
import type { AccessRecord } from "./users/accessDocument.js";

/** Receives the records in order. Byte arrays are views that are valid only during the call. */
export interface StateVisitor {
  header(header: SnapshotHeader): void;
  /** Called only if users have ever been configured. */
  access(record: AccessRecord): void;
  lease(lease: LeaseRecord): void;
  session(session: SessionRecord): void;
  change(change: SavedChange): void;
  pair(pair: LinkedRecord): void;
}

export const ignoreRecords: StateVisitor = {
  header: () => {},
  access: () => {},
  lease: () => {},
  session: () => {},
  change: () => {},
  pair: () => {},
};

/** A run of records of one type. Each record has a fixed-size head and a variable-size body. */
interface Section {
  /** Number of records remaining. */
  left: number;
  readonly headBytes: number;
  /** Returns the body size of the record whose head starts at `at`. */
  readonly bodyBytes: (bytes: Uint8Array, at: number) => number;
  readonly take: (bytes: Uint8Array, at: number, end: number) => void;
}

export class StateParser {
  readonly #visitor: StateVisitor;
  /** Stack of the remaining sections, with the current one last. */
  #sections: Section[];
  /** Buffer for a record that spans chunks. */
  #partial: Uint8Array | null = null;
  #partialBytes = 0;

  constructor(visitor: StateVisitor) {
    this.#visitor = visitor;
    this.#sections = [records(1, headerBytes, noBody, (bytes) => this.#begin(decodeHeader(bytes)))];
  }

  /** @throws SnapshotFormatError, after which the parser is unusable. */
  push(chunk: Uint8Array): void {
    let at = 0;
    for (let section = this.#section(); section !== undefined; section = this.#section()) {
      if (this.#partial === null) at = takeWhole(section, chunk, at);
      if (section.left === 0) continue;
      if (at === chunk.length) return;
      at = this.#gather(section, chunk, at);
    }
    if (at < chunk.length)
      throw new SnapshotFormatError("unexpected data after the end of the snapshot");
  }

  /** @throws SnapshotFormatError if snapshot is truncated. */
  finish(): void {
    if (this.#section() !== undefined) throw new SnapshotFormatError("snapshot is truncated");
  }

  /** Returns the current section, or undefined at the end. */
  #section(): Section | undefined {
    while (this.#sections.at(-1)?.left === 0) this.#sections.pop();
    return this.#sections.at(-1);
  }

  /** Buffers part of a record that spans chunks, and emits it once complete. Returns the new offset in `chunk`. */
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
    const visitor = this.#visitor;
    visitor.header(header);
    const headBytes = getVersionHeadBytes(header);
    // Pairs and changes are read in place, because they are most of the records.
    this.#sections = [
      {
        left: header.keyCount,
        headBytes,
        bodyBytes: versionBodyBytes,
        take: (bytes, at) => visitor.pair(readVersion(bytes, at, headBytes)),
      },
      {
        left: header.changeCount,
        headBytes: creationBytes,
        bodyBytes: changeBodyBytes,
        take: (bytes, at) => visitor.change(readChange(bytes, at)),
      },
      records(header.sessionCount, sessionHeadBytes, sessionBodyBytes, (bytes) =>
        visitor.session(decodeSession(bytes)),
      ),
      records(header.leaseCount, leaseHeadBytes, leaseBodyBytes, (bytes) =>
        visitor.lease(decodeLease(bytes)),
      ),
      records(header.hasAccess ? 1 : 0, accessHeadBytes, accessBodyBytes, (bytes) =>
        visitor.access(decodeAccessRecord(bytes)),
      ),
    ];
  }
}

const noBody = (): number => 0;

function records(
  left: number,
  headBytes: number,
  bodyBytes: Section["bodyBytes"],
  visit: (record: Uint8Array) => void,
): Section {
  return { left, headBytes, bodyBytes, take: (bytes, at, end) => visit(bytes.subarray(at, end)) };
}

/** Emits the records that are entirely within `chunk`, starting at `from`. Returns the offset after them. */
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
