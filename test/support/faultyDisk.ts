/** Wraps a `MemoryDisk` to inject a failure or a short write into one call. */

import { writeFully, writeFullySync } from "../../lib/files/nodeFs.js";
import { systemError } from "../../lib/files/storageError.js";
import { dataSync, type StorageFile, type StorageFs } from "../../lib/files/storageFs.js";
import type { MemoryDisk } from "./memoryDisk.js";

export type Fault =
  | {
      readonly kind: "error";
      readonly errno: string;
      /** "after": the call takes effect but still fails. "midway": half of the write takes effect. */
      readonly when: "before" | "midway" | "after";
      /** Whether every later call fails too. */
      readonly lasts: boolean;
    }
  /** Short write: `takes` returns the number of bytes actually written, for one call or for all later calls. */
  | {
      readonly kind: "short";
      readonly takes: (requestedBytes: number) => number;
      readonly lasts: boolean;
    };

type Result<T> = T | Promise<T>;

export class FaultyDisk {
  /** Call log, as `operation path` strings. */
  readonly calls: string[] = [];
  /** The first call affected by the fault. */
  faultedCall: string | null = null;
  /** Called before each call is executed. */
  onCall: (call: string) => void = () => {};
  /** Selects the sectors that a failed sync persists anyway. */
  keepsUnsynced: () => boolean = () => false;
  readonly #disk: MemoryDisk;
  readonly #fault: Fault | null;
  readonly #at: number;

  /** @param at position in `calls` of the call that fails. */
  constructor(disk: MemoryDisk, fault: Fault | null = null, at = -1) {
    this.#disk = disk;
    this.#fault = fault;
    this.#at = at;
  }

  mount(): StorageFs {
    const fs = this.#disk.mount();
    return {
      makeDirectory: (path) => this.#async("makeDirectory", path, () => fs.makeDirectory(path)),
      lock: (path) => this.#async("lock", path, () => fs.lock(path)),
      list: (path) => this.#async("list", path, () => fs.list(path)),
      open: (path, mode) =>
        this.#async(mode, path, async () => this.#faulty(await fs.open(path, mode))),
      rename: (from, to) => this.#async("rename", from, () => fs.rename(from, to)),
      unlink: (path) => this.#async("unlink", path, () => fs.unlink(path)),
      syncDirectory: (path) => this.#async("sync", path, () => fs.syncDirectory(path)),
      // Not counted, because the persister tolerates a failure of this call.
      freeBytes: (path) => fs.freeBytes(path),
    };
  }

  #faulty(file: StorageFile): StorageFile {
    const { path } = file;
    return {
      path,
      writeSync: (bytes, position) =>
        writeFullySync(path, bytes.length, position, (done, at) =>
          this.#write(path, bytes.length - done, (count) => {
            if (count > 0) file.writeSync(bytes.subarray(done, done + count), at);
            return count;
          }),
        ),
      write: (bytes, position) =>
        writeFully(path, bytes.length, position, async (done, at) =>
          this.#write(path, bytes.length - done, async (count) => {
            if (count > 0) await file.write(bytes.subarray(done, done + count), at);
            return count;
          }),
        ),
      read: (into, position) => this.#async("read", path, () => file.read(into, position)),
      dataSyncSync: () => void this.#call("sync", path, () => file.dataSyncSync()),
      dataSync: (done) =>
        void this.#async("sync", path, () => dataSync(file)).then(
          () => done(null),
          (error: unknown) => done(error as Error),
        ),
      size: () => this.#async("size", path, () => file.size()),
      close: () => this.#async("close", path, () => file.close()),
    };
  }

  async #async<T>(operation: string, path: string, perform: () => Promise<T>): Promise<T> {
    return this.#call(operation, path, perform);
  }

  #call<T>(operation: string, path: string, perform: () => Result<T>): Result<T> {
    const fault = this.#due(operation, path);
    if (fault === null || fault.kind === "short") return perform();
    return this.#fail(fault, operation, path, perform);
  }

  /** @param perform writes the given number of leading bytes. */
  #write<T>(path: string, requestedBytes: number, perform: (bytes: number) => T): T {
    const fault = this.#due("write", path);
    if (fault === null) return perform(requestedBytes);
    if (fault.kind === "short")
      return perform(Math.min(requestedBytes, fault.takes(requestedBytes)));
    const bytes = fault.when === "midway" ? requestedBytes >> 1 : requestedBytes;
    return this.#fail(fault, "write", path, () => perform(bytes)) as T;
  }

  #fail<T>(
    { errno, when }: Fault & { kind: "error" },
    operation: string,
    path: string,
    perform: () => Result<T>,
  ): Result<T> {
    const failure = systemError(Object.assign(new Error(errno), { code: errno }), operation, path);
    if (when === "before") {
      if (operation === "sync") this.#disk.syncFailed(path, this.keepsUnsynced);
      throw failure;
    }
    const result = perform();
    if (!(result instanceof Promise)) throw failure;
    return result.then(() => {
      throw failure;
    });
  }

  /** Returns the fault if it applies to this call. */
  #due(operation: string, path: string): Fault | null {
    const call = `${operation} ${path}`;
    this.onCall(call);
    const number = this.calls.push(call) - 1;
    const fault = this.#fault;
    if (fault === null || !(fault.lasts ? number >= this.#at : number === this.#at)) return null;
    if (fault.kind === "short" && operation !== "write") return null;
    this.faultedCall ??= call;
    return fault;
  }
}
