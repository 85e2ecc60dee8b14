/**
 * gzip for messages, without stalling the event loop. Small messages are handled synchronously, within the scheduler's
 * budget. Large ones go to the thread pool one at a time, because a server's WAL or the host application needs the same pool.
 */

import { constants, createGunzip, gunzipSync, gzip as gzipAsync, gzipSync } from "node:zlib";
import { KiB } from "../../lib/bytes.js";
import { getErrorMessage } from "../../lib/errors.js";
import type { Job } from "../../lib/scheduler.js";
import { scheduler } from "../connection/threadScheduler.js";
import { RpcError, RpcStatus } from "../status.js";

/** Smaller messages are not worth compressing. */
export const minGzipBytes = 1 * KiB;
/** Bounds on synchronous work. Each takes about a millisecond in the worst case. */
const maxSyncCompressedBytes = 8 * KiB;
const maxSyncPlainBytes = 64 * KiB;
/** Output per round trip to the thread pool, and therefore the most by which a limit is overshot. */
const chunkBytes = 256 * KiB;
/** Synchronous decompression counts as this many requests toward the budget of a tick. */
const requestsPerGunzip = 32;

/**
 * Decompresses a message.
 * @param admit called with the total size whenever the output grows, and before work starts. Returning an error stops
 * the work, so it must enforce the size limit, and should fail once the call has ended.
 * @param owner identifies the client, usually by its connection. Owners are served round-robin.
 * @throws RpcError: the result of `admit`, or INTERNAL if the input is corrupt.
 */
export async function gunzip(
  input: Uint8Array,
  admit: (bytes: number) => RpcError | null,
  owner: object,
): Promise<Buffer> {
  const check = (bytes: number): void => {
    const error = admit(bytes);
    if (error !== null) throw error;
  };
  try {
    const output = looksSmall(input)
      ? await runOnThread(owner, () => gunzipSmall(input, check))
      : null;
    return output ?? (await runInPool(owner, () => gunzipLarge(input, check)));
  } catch (cause) {
    if (cause instanceof RpcError) throw cause;
    const text = `failed to decompress a gzip message: ${getErrorMessage(cause)}`;
    throw new RpcError(RpcStatus.INTERNAL, text, { cause });
  }
}

/** Decompresses a small message at once, if this tick has time left. Otherwise, or on any error, returns null: use `gunzip`. */
export function tryGunzip(input: Uint8Array): Buffer | null {
  if (!looksSmall(input) || !scheduler.spend(requestsPerGunzip)) return null;
  try {
    return gunzipSmall(input, ignore);
  } catch {
    return null;
  }
}

/** The last four bytes declare the size of the output. They are only a hint, because the sender may lie. */
function looksSmall({ buffer, byteOffset, length }: Uint8Array): boolean {
  if (length < 4 || length > maxSyncCompressedBytes) return length < 4;
  return new DataView(buffer).getUint32(byteOffset + length - 4, true) <= maxSyncPlainBytes;
}

/** Returns null if the output exceeds `maxSyncPlainBytes`. */
function gunzipSmall(input: Uint8Array, check: (bytes: number) => void): Buffer | null {
  check(0);
  let output: Buffer | null = null;
  try {
    output = gunzipSync(input, { maxOutputLength: maxSyncPlainBytes });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ERR_BUFFER_TOO_LARGE") throw error;
  }
  check(output?.length ?? maxSyncPlainBytes + 1);
  // Copied, because a view would retain zlib's much larger output buffer.
  return output && Buffer.from(output);
}

async function gunzipLarge(input: Uint8Array, check: (bytes: number) => void): Promise<Buffer> {
  check(0);
  const chunks: Buffer[] = [];
  let bytes = 0;
  for await (const chunk of createGunzip({ chunkSize: chunkBytes }).end(input)) {
    chunks.push(chunk as Buffer);
    check((bytes += (chunk as Buffer).length));
  }
  return Buffer.concat(chunks, bytes);
}

/**
 * Compresses a message, which must not change until the promise settles.
 * @param owner see `gunzip`.
 */
export function gzip(input: Uint8Array, owner: object): Promise<Buffer> {
  const level = constants.Z_BEST_SPEED;
  if (input.length <= maxSyncPlainBytes)
    return runOnThread(owner, () => Buffer.from(gzipSync(input, { level })));
  return runInPool(
    owner,
    () =>
      new Promise((resolve, reject) => {
        gzipAsync(input, { level, chunkSize: chunkBytes }, (error, output) =>
          error === null ? resolve(output) : reject(error),
        );
      }),
  );
}

function runOnThread<T>(owner: object, task: () => T): Promise<T> {
  // oxlint-disable-next-line require-yield -- a job with a single step
  function* job(): Job<T> {
    return task();
  }
  return new Promise((resolve, reject) => scheduler.run(job(), owner, resolve, reject));
}

/** The last task in each queue. */
const tails = new WeakMap<object, Promise<unknown>>();
const poolQueue = {};

/** Each owner has at most one task in the pool's queue, so none can starve the others. */
function runInPool<T>(owner: object, task: () => Promise<T>): Promise<T> {
  return enqueue(owner, () => enqueue(poolQueue, task));
}

function enqueue<T>(queue: object, task: () => Promise<T>): Promise<T> {
  const result = (tails.get(queue) ?? Promise.resolve()).then(task);
  tails.set(queue, result.then(ignore, ignore));
  return result;
}

function ignore(): void {}
