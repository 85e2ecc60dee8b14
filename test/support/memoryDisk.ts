/**
 * An in-memory disk with worst-case crash semantics. A crash preserves an arbitrary subset of the unsynced sectors and
 * a prefix of the unsynced directory changes. Any operation can be made to fail. After a failed sync the data stays
 * readable, but no later sync persists it.
 */

import { StorageError, systemError } from "../../lib/files/storageError.js";
import type { OpenMode, StorageFile, StorageFs } from "../../lib/files/storageFs.js";

/** Contents by path. */
export type Files = ReadonlyMap<string, Uint8Array>;

const sectorBytes = 512;

class Inode {
  /** Contents as seen through the page cache. */
  bytes: Uint8Array<ArrayBuffer> = new Uint8Array();
  /** Contents guaranteed to survive a crash. */
  durable: Uint8Array<ArrayBuffer> = new Uint8Array();
  unsynced: { readonly position: number; readonly bytes: Uint8Array }[] = [];

  write(bytes: Uint8Array, position: number): void {
    this.bytes = overwrite(this.bytes, bytes, position);
    this.unsynced.push({ position, bytes: new Uint8Array(bytes) });
  }

  sync(writes: number): void {
    for (const { position, bytes } of this.unsynced.splice(0, writes)) {
      this.durable = overwrite(this.durable, bytes, position);
    }
  }

  /** After a failed sync the kernel marks the pages clean, even if they never reached the disk. */
  syncFailed(keeps: () => boolean): void {
    this.#writeSome(keeps);
  }

  crash(keeps: () => boolean): void {
    this.#writeSome(keeps);
    this.bytes = this.durable.slice();
  }

  copy(): Inode {
    const copy = new Inode();
    copy.bytes = this.bytes.slice();
    copy.durable = this.durable.slice();
    copy.unsynced = [...this.unsynced];
    return copy;
  }

  /** Persists the unsynced sectors selected by `keeps` and discards the rest. */
  #writeSome(keeps: () => boolean): void {
    for (const { position, bytes } of this.unsynced) {
      for (let at = 0; at < bytes.length;) {
        const end = Math.min(at + sectorBytes - ((position + at) % sectorBytes), bytes.length);
        if (keeps()) this.durable = overwrite(this.durable, bytes.subarray(at, end), position + at);
        at = end;
      }
    }
    this.unsynced = [];
  }
}

/**
 * Writes `bytes` into `old`, or into a larger copy if it doesn't fit. Copies are overallocated to amortize small
 * writes.
 */
export function overwrite(
  old: Uint8Array<ArrayBuffer>,
  bytes: Uint8Array,
  position: number,
): Uint8Array<ArrayBuffer> {
  const length = Math.max(old.length, position + bytes.length);
  let target = old;
  if (length > old.buffer.byteLength) {
    const capacity = old.length === 0 ? length : 2 * length;
    target = new Uint8Array(new ArrayBuffer(capacity), 0, length);
    target.set(old);
  } else if (length > old.length) {
    target = new Uint8Array(old.buffer, 0, length);
  }
  target.set(bytes, position);
  return target;
}

type NameChange = { readonly path: string; readonly inode: Inode | null };

export type DiskOpName =
  | "write"
  | "sync"
  | "read"
  | "open"
  | "rename"
  | "unlink"
  | "syncDirectory"
  | "freeBytes";
/** Returns the errno that the operation fails with, or null. */
export type Fault = (operation: DiskOpName, path: string) => string | null;

export class MemoryDisk {
  fault: Fault = () => null;
  /** Call log, as `operation path` strings. */
  readonly calls: string[] = [];
  /** Schedules the completion of an asynchronous sync; tests may override it to add a delay. */
  defer: (task: () => void, path: string) => void = (task) => setImmediate(task);
  /** Sync completions waiting for `resume`; null if the disk is not stalled. */
  #stalled: (() => void)[] | null = null;

  /** The free space that the file system reports; writes don't change it. */
  freeBytes: () => number = () => Infinity;

  #names = new Map<string, Inode>();
  #durableNames = new Map<string, Inode>();
  #nameChanges: NameChange[] = [];
  readonly #locked = new Set<string>();
  #boots = 0;

  constructor(files: Files = new Map()) {
    for (const [path, bytes] of files) this.replace(path, bytes);
  }

  /** Returns the file system for one process. It becomes unusable after the next crash or kill. */
  mount(): StorageFs {
    const boot = this.#boots;
    const alive = (operation: DiskOpName, path: string): void => {
      if (boot !== this.#boots) throw systemError(errno("EIO"), "a dead process'", path);
      this.calls.push(`${operation} ${path}`);
      const code = this.fault(operation, path);
      if (code === null) return;
      if (operation === "sync") this.syncFailed(path);
      throw systemError(errno(code), operation, path);
    };
    return {
      makeDirectory: async () => {},
      lock: async (directory) => {
        if (boot !== this.#boots) throw systemError(errno("EIO"), "a dead process'", directory);
        if (this.#locked.has(directory)) throw new StorageError("LOCKED", directory);
        this.#locked.add(directory);
        return async () => {
          if (boot === this.#boots) this.#locked.delete(directory);
        };
      },
      list: async (directory) => [
        ...new Set(this.#findBelow(directory).map((path) => path.split("/")[0]!)),
      ],
      open: async (path, mode) => {
        alive("open", path);
        return new MemoryFile(path, this.#inode(path, mode), alive, (task) => {
          if (this.#stalled === null) this.defer(task, path);
          else this.#stalled.push(task);
        });
      },
      rename: async (from, to) => {
        alive("rename", from);
        const below = this.#findBelow(from);
        for (const name of below) this.#move(`${from}/${name}`, `${to}/${name}`);
        // A directory is renamed durably, so that a crash can't split it.
        if (below.length > 0) this.#syncNames(this.#nameChanges.length);
        else this.#move(from, to);
      },
      unlink: async (path) => {
        alive("unlink", path);
        this.#existing(path);
        this.#change(path, null);
      },
      syncDirectory: async (path) => {
        alive("syncDirectory", path);
        this.#syncNames(this.#nameChanges.length);
      },
      freeBytes: async (path) => {
        alive("freeBytes", path);
        return this.freeBytes();
      },
    };
  }

  /** Blocks all asynchronous syncs until `resume`. */
  stall(): void {
    this.#stalled ??= [];
  }

  resume(): void {
    for (const end of this.#stalled ?? []) end();
    this.#stalled = null;
  }

  get isStalled(): boolean {
    return this.#stalled !== null;
  }

  /** Number of syncs waiting for `resume`. */
  get stalledSyncs(): number {
    return this.#stalled?.length ?? 0;
  }

  /** Simulates a power failure. `keeps` decides whether each unsynced sector and directory change survives. */
  crash(keeps: () => boolean): void {
    this.#boots++;
    this.#locked.clear();
    let kept = 0;
    while (kept < this.#nameChanges.length && keeps()) kept++;
    this.#syncNames(kept);
    this.#nameChanges = [];
    this.#names = new Map(this.#durableNames);
    for (const inode of new Set(this.#names.values())) inode.crash(keeps);
  }

  /** Simulates a process kill. The page cache survives, so the next process sees all writes. */
  kill(): void {
    this.#boots++;
    this.#locked.clear();
  }

  /** Applies the effects of a failed sync, for a wrapper that reports the failure itself. */
  syncFailed(path: string, keeps: () => boolean = () => false): void {
    this.#names.get(path)?.syncFailed(keeps);
  }

  /** Returns an unmounted clone of this disk. */
  copy(): MemoryDisk {
    const copies = new Map<Inode, Inode>();
    const copyOf = (inode: Inode): Inode => {
      const copy = copies.get(inode) ?? inode.copy();
      copies.set(inode, copy);
      return copy;
    };
    const disk = new MemoryDisk();
    for (const [path, inode] of this.#names) disk.#names.set(path, copyOf(inode));
    for (const [path, inode] of this.#durableNames) disk.#durableNames.set(path, copyOf(inode));
    disk.#nameChanges = this.#nameChanges.map(({ path, inode }) => ({
      path,
      inode: inode === null ? null : copyOf(inode),
    }));
    return disk;
  }

  /** Erases the disk and invalidates the current mount. */
  wipe(): void {
    this.crash(() => false);
    this.#names.clear();
    this.#durableNames.clear();
  }

  paths(): string[] {
    return [...this.#names.keys()].sort((a, b) => (a < b ? -1 : 1));
  }

  files(): Files {
    return new Map(this.paths().map((path) => [path, this.contents(path)]));
  }

  /** Returns a copy of a file's contents. */
  contents(path: string): Uint8Array {
    return this.#existing(path).bytes.slice();
  }

  /** Replaces or creates a file, durably. */
  replace(path: string, bytes: Uint8Array): void {
    const inode = this.#names.get(path) ?? new Inode();
    inode.bytes = new Uint8Array(bytes);
    inode.durable = new Uint8Array(bytes);
    inode.unsynced = [];
    this.#names.set(path, inode);
    this.#durableNames.set(path, inode);
  }

  /** Durably modifies a file's bytes with `change`. */
  edit(path: string, change: (bytes: Uint8Array) => void): void {
    const bytes = this.contents(path);
    change(bytes);
    this.replace(path, bytes);
  }

  remove(path: string): void {
    this.#names.delete(path);
    this.#durableNames.delete(path);
  }

  #inode(path: string, mode: OpenMode): Inode {
    if (mode !== "create") return this.#existing(path);
    const inode = new Inode();
    this.#change(path, inode);
    return inode;
  }

  #existing(path: string): Inode {
    const inode = this.#names.get(path);
    if (inode === undefined) throw systemError(errno("ENOENT"), "open", path);
    return inode;
  }

  /** Returns the relative paths of all files in `directory` and its subdirectories. */
  #findBelow(directory: string): string[] {
    const paths = [...this.#names.keys()].filter((path) => path.startsWith(`${directory}/`));
    return paths.map((path) => path.slice(directory.length + 1));
  }

  #move(from: string, to: string): void {
    this.#change(to, this.#existing(from));
    this.#change(from, null);
  }

  #change(path: string, inode: Inode | null): void {
    apply(this.#names, { path, inode });
    this.#nameChanges.push({ path, inode });
  }

  #syncNames(count: number): void {
    for (const change of this.#nameChanges.splice(0, count)) apply(this.#durableNames, change);
  }
}

class MemoryFile implements StorageFile {
  readonly path: string;
  readonly #inode: Inode;
  readonly #alive: (operation: DiskOpName, path: string) => void;
  readonly #defer: (task: () => void) => void;

  constructor(
    path: string,
    inode: Inode,
    alive: (operation: DiskOpName, path: string) => void,
    defer: (task: () => void) => void,
  ) {
    this.path = path;
    this.#inode = inode;
    this.#alive = alive;
    this.#defer = defer;
  }

  writeSync(bytes: Uint8Array, position: number): void {
    this.#alive("write", this.path);
    this.#inode.write(bytes, position);
  }

  async write(bytes: Uint8Array, position: number): Promise<void> {
    this.writeSync(bytes, position);
  }

  async read(into: Uint8Array, position: number): Promise<number> {
    this.#alive("read", this.path);
    const part = this.#inode.bytes.subarray(position, position + into.length);
    into.set(part);
    return part.length;
  }

  dataSyncSync(): void {
    this.#alive("sync", this.path);
    this.#inode.sync(this.#inode.unsynced.length);
  }

  dataSync(done: (error: Error | null) => void): void {
    // A sync does not cover writes issued after it started.
    const writes = this.#inode.unsynced.length;
    this.#defer(() => {
      try {
        this.#alive("sync", this.path);
        this.#inode.sync(writes);
      } catch (error) {
        done(systemError(error, "sync", this.path));
        return;
      }
      done(null);
    });
  }

  async size(): Promise<number> {
    return this.#inode.bytes.length;
  }

  async close(): Promise<void> {}
}

function apply(names: Map<string, Inode>, { path, inode }: NameChange): void {
  if (inode === null) names.delete(path);
  else names.set(path, inode);
}

function errno(code: string): Error {
  return Object.assign(new Error(code), { code });
}
