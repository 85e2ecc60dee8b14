/**
 * Wraps a `MemoryDisk` and records each change along with the state reported durable at that point. `DiskImage`
 * enumerates the possible crash states for a prefix of the trace.
 */

import type { StorageFile, StorageFs } from "../../lib/files/storageFs.js";
import { type Files, MemoryDisk } from "./memoryDisk.js";

export type DiskOperation =
  | { readonly kind: "create"; readonly path: string; readonly inode: number }
  | { readonly kind: "truncate"; readonly inode: number }
  | {
      readonly kind: "write";
      readonly inode: number;
      readonly position: number;
      readonly bytes: Uint8Array;
    }
  /** Covers only the operations recorded before `began`, since writes may continue during a sync. */
  | { readonly kind: "sync"; readonly inode: number; readonly began: number }
  | {
      readonly kind: "rename";
      readonly inode: number;
      readonly from: string;
      readonly to: string;
    }
  | { readonly kind: "unlink"; readonly path: string }
  | { readonly kind: "syncDirectory"; readonly began: number };

export interface Recorded<Promise_> {
  readonly operation: DiskOperation;
  /** The state reported durable before the operation. */
  readonly promised: Promise_;
}

export class RecordingDisk<Promise_> {
  readonly trace: Recorded<Promise_>[] = [];
  readonly #promised: () => Promise_;
  readonly #disk: MemoryDisk;
  readonly #inodes = new Map<string, number>();
  #inodesMade = 0;

  /** @param files initial durable files; their inodes are numbered from 1. */
  constructor(promised: () => Promise_, files: Files = new Map()) {
    this.#promised = promised;
    this.#disk = new MemoryDisk(files);
    for (const path of files.keys()) this.#inodes.set(path, ++this.#inodesMade);
  }

  mount(): StorageFs {
    const fs = this.#disk.mount();
    return {
      ...fs,
      open: async (path, mode) => {
        const inode = mode === "create" ? this.#create(path) : this.#inodes.get(path)!;
        return this.#recorded(await fs.open(path, mode), inode);
      },
      rename: (from, to) => {
        const inode = this.#inodes.get(from)!;
        this.#record({ kind: "rename", inode, from, to });
        this.#inodes.delete(from);
        this.#inodes.set(to, inode);
        return fs.rename(from, to);
      },
      unlink: (path) => {
        this.#record({ kind: "unlink", path });
        this.#inodes.delete(path);
        return fs.unlink(path);
      },
      syncDirectory: async (path) => {
        const began = this.trace.length;
        await fs.syncDirectory(path);
        await new Promise(setImmediate);
        this.#record({ kind: "syncDirectory", began });
      },
    };
  }

  #record(operation: DiskOperation): void {
    this.trace.push({ operation, promised: this.#promised() });
  }

  #create(path: string): number {
    const existing = this.#inodes.get(path);
    const inode = existing ?? ++this.#inodesMade;
    this.#record(
      existing === undefined ? { kind: "create", path, inode } : { kind: "truncate", inode },
    );
    this.#inodes.set(path, inode);
    return inode;
  }

  #recorded(file: StorageFile, inode: number): StorageFile {
    const writeSync = (bytes: Uint8Array, position: number): void => {
      this.#record({ kind: "write", inode, position, bytes: new Uint8Array(bytes) });
      file.writeSync(bytes, position);
    };
    return {
      path: file.path,
      writeSync,
      write: async (bytes, position) => writeSync(bytes, position),
      read: (into, position) => file.read(into, position),
      dataSyncSync: () => {
        file.dataSyncSync();
        this.#record({ kind: "sync", inode, began: this.trace.length });
      },
      dataSync: (done) => {
        const began = this.trace.length;
        file.dataSync((error) => {
          this.#record({ kind: "sync", inode, began });
          done(error);
        });
      },
      size: () => file.size(),
      close: () => file.close(),
    };
  }
}
