/**
 * Enumerates the states in which a crash may leave unsynced changes, or samples them if there are too
 * many:
 *
 * - data: any subset of the 512-byte sectors written since the file's last fsync, one of them possibly
 *   torn. The file has either its old length, or its new length with zeros in the gaps;
 * - names: any subset of the directory changes since its last fsync. A rename is atomic.
 */

import { type Files, overwrite } from "../../../support/memoryDisk.js";
import type { Prng } from "../../../support/prng.js";
import type { DiskOperation } from "../../../support/recordingDisk.js";

const sectorBytes = 512;
/** Maximum choices per pattern of surviving changes: a prefix, a suffix, all but one, only one. */
const maxChoices = 12;
const randomChoices = 6;
/** Maximum number of directory changes for which all subsets are enumerated. */
const maxNameSubsets = 3;

type NameChange = Extract<DiskOperation, { kind: "create" | "rename" | "unlink" }>;

/** How the crash state differs from a disk on which all changes survived. */
export type CrashKind = "sectors" | "sizes" | "torn sector" | "names";

export interface CrashState {
  readonly kind: CrashKind;
  readonly files: Files;
}

interface Pending<T> {
  readonly at: number;
  readonly what: T;
}

interface Sector {
  readonly inode: number;
  readonly position: number;
  readonly bytes: Uint8Array;
}

class Inode {
  durable: Uint8Array<ArrayBuffer>;
  pending: Pending<Extract<DiskOperation, { kind: "write" | "truncate" }>>[] = [];

  constructor(bytes: Uint8Array) {
    this.durable = new Uint8Array(bytes);
  }

  sync(before: number): void {
    for (const { at, what } of this.pending) {
      if (at >= before) continue;
      this.durable =
        what.kind === "truncate"
          ? new Uint8Array()
          : overwrite(this.durable, what.bytes, what.position);
    }
    this.pending = this.pending.filter(({ at }) => at >= before);
  }
}

/** The disk after a prefix of a trace, split into durable and unsynced changes. */
export class DiskImage {
  readonly #inodes = new Map<number, Inode>();
  #names = new Map<string, number>();
  #nameChanges: Pending<NameChange>[] = [];
  #applied = 0;

  constructor(files: Files = new Map()) {
    let id = 0;
    for (const [path, bytes] of files) {
      this.#inodes.set(++id, new Inode(bytes));
      this.#names.set(path, id);
    }
  }

  apply(operation: DiskOperation): void {
    const at = this.#applied++;
    switch (operation.kind) {
      case "write":
      case "truncate":
        this.#inodes.get(operation.inode)!.pending.push({ at, what: operation });
        return;
      case "sync":
        this.#inodes.get(operation.inode)!.sync(operation.began);
        return;
      case "syncDirectory":
        for (const change of this.#nameChanges) {
          if (change.at < operation.began) rename(this.#names, change.what);
        }
        this.#nameChanges = this.#nameChanges.filter((change) => change.at >= operation.began);
        return;
      case "create":
        this.#inodes.set(operation.inode, new Inode(new Uint8Array()));
        this.#nameChanges.push({ at, what: operation });
        return;
      case "rename":
      case "unlink":
        this.#nameChanges.push({ at, what: operation });
    }
  }

  /** Returns the files after a process kill. Nothing is lost, because the page cache survives. */
  killed(): Files {
    return this.#files(
      this.#namesWith(() => true),
      () => sectorBytes,
      true,
    );
  }

  *crashed(random: Prng): Generator<CrashState> {
    for (const keepsName of choices(this.#nameChanges.length, maxNameSubsets, random)) {
      const names = this.#namesWith(keepsName);
      const isNamed = this.#nameChanges.every((_, change) => keepsName(change));
      const count = this.#sectors(names).length;
      for (const keeps of choices(count, 1, random)) {
        const whole = (sector: number): number => (keeps(sector) ? sectorBytes : 0);
        const otherwise = (kind: CrashKind): CrashKind => (isNamed ? kind : "names");
        yield { kind: otherwise("sectors"), files: this.#files(names, whole, true) };
        yield { kind: otherwise("sizes"), files: this.#files(names, whole, false) };
        const torn = random.int(0, Math.max(0, count - 1));
        const bytes = random.int(1, sectorBytes - 1);
        const partly = (sector: number): number => (sector === torn ? bytes : whole(sector));
        yield { kind: "torn sector", files: this.#files(names, partly, true) };
      }
    }
  }

  #namesWith(keeps: (change: number) => boolean): Map<string, number> {
    const names = new Map(this.#names);
    this.#nameChanges.forEach(({ what }, i) => {
      if (keeps(i)) rename(names, what);
    });
    return names;
  }

  #sectors(names: ReadonlyMap<string, number>): Sector[] {
    const sectors: Sector[] = [];
    for (const id of new Set(names.values())) {
      for (const { what } of this.#inodes.get(id)!.pending) {
        if (what.kind === "write") sectors.push(...sectorsOf(what));
      }
    }
    return sectors;
  }

  /** @param kept how many bytes of an unsynced sector have reached the disk. */
  #files(
    names: ReadonlyMap<string, number>,
    kept: (sector: number) => number,
    sizesKept: boolean,
  ): Files {
    const contents = new Map<number, Uint8Array>();
    let next = 0;
    for (const id of new Set(names.values())) {
      const { durable, pending } = this.#inodes.get(id)!;
      let bytes: Uint8Array<ArrayBuffer> = new Uint8Array(durable);
      for (const { what } of pending) {
        if (what.kind === "truncate") bytes = new Uint8Array();
        else {
          const end = what.position + what.bytes.length;
          if (sizesKept && end > bytes.length) bytes = overwrite(new Uint8Array(end), bytes, 0);
          for (const sector of sectorsOf(what)) {
            const part = sector.bytes.subarray(0, kept(next++));
            if (part.length > 0) bytes = overwrite(bytes, part, sector.position);
          }
        }
      }
      contents.set(id, bytes);
    }
    return new Map([...names].map(([path, id]) => [path, contents.get(id)!]));
  }
}

function sectorsOf({ inode, position, bytes }: Extract<DiskOperation, { kind: "write" }>) {
  const sectors: Sector[] = [];
  for (let at = 0; at < bytes.length;) {
    const end = Math.min(at + sectorBytes - ((position + at) % sectorBytes), bytes.length);
    sectors.push({ inode, position: position + at, bytes: bytes.subarray(at, end) });
    at = end;
  }
  return sectors;
}

function rename(names: Map<string, number>, change: NameChange): void {
  if (change.kind === "create") names.set(change.path, change.inode);
  else if (change.kind === "unlink") names.delete(change.path);
  else {
    // Look up by inode, because the creation of the old name may have been lost.
    names.delete(change.from);
    names.set(change.to, change.inode);
  }
}

/** Yields subsets of `count` items: exhaustively if `count` is at most `subsetsOf`, otherwise a sample. */
function* choices(
  count: number,
  subsetsOf: number,
  random: Prng,
): Generator<(i: number) => boolean> {
  if (count <= subsetsOf) {
    for (let mask = 0; mask < 1 << count; mask++) yield (i) => ((mask >> i) & 1) === 1;
    return;
  }
  yield () => false;
  yield () => true;
  const step = Math.max(1, Math.ceil(count / maxChoices));
  for (let at = random.int(0, step - 1); at < count; at += step) {
    yield (i) => i < at;
    yield (i) => i >= at;
    yield (i) => i !== at;
    yield (i) => i === at;
  }
  for (let i = 0; i < randomChoices; i++) {
    const kept = Array.from({ length: count }, () => random.chance(0.5));
    yield (each) => kept[each]!;
  }
}
