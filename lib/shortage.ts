/** A shortage is a lack of file descriptors, threads or kernel memory. It says nothing about the data, and usually passes. */

import { constants } from "node:os";
import { backoffMs } from "./backoff.js";
import { isError } from "./errors.js";
import type { Logger } from "./logger.js";
import { sleep } from "./timers.js";

const explanations = {
  EMFILE: "the process has run out of file descriptors, see ulimit -n",
  ENFILE: "the system has run out of file descriptors",
  ENOMEM: "the system has run out of memory",
  EAGAIN: "the system has run out of threads or another resource",
} as const;
const codes = Object.keys(explanations) as (keyof typeof explanations)[];

/** After one of these has failed, for whatever reason, the contents of the file are unknown. */
const unrepeatableCalls = ["write", "ftruncate", "fsync", "fdatasync", "close"];

const minRetryMs = 5;
const maxRetryMs = 200;

/** The operations of this thread that are waiting in `retryShortages`, and why. */
const waiting = new Map<object, string>();
const listeners = new Set<(shortage: string | undefined) => void>();

/** Describes the shortage behind `error`. Returns undefined if there is none, or if the failed call must not be retried. */
export function findShortage(error: unknown): string | undefined {
  if (!isError(error)) return undefined;
  const { code, errno, syscall = "", message, cause } = error as NodeJS.ErrnoException;
  if (unrepeatableCalls.includes(syscall)) return undefined;
  const found = codes.find((it) => {
    if (code === "ERR_WORKER_INIT_FAILED") return message.includes(it);
    // The functions of `node:os` report only the number.
    if (code === "ERR_SYSTEM_ERROR") return Math.abs(errno!) === constants.errno[it];
    return code === it;
  });
  return found === undefined ? findShortage(cause) : `${found}: ${explanations[found]}`;
}

/** Runs before each retry, because what the caller has checked may have changed during the wait. It rejects to end the retries. */
export type Recheck = () => Promise<void>;

/** Retries `operation` for as long as it fails with a shortage. It must be safe to retry after such a failure. */
export async function retryShortages<T>(
  operation: () => T | Promise<T>,
  recheck?: Recheck,
): Promise<T> {
  const key = {};
  try {
    for (let failures = 0; ; failures++) {
      try {
        return await operation();
      } catch (error) {
        const shortage = findShortage(error);
        if (shortage === undefined) throw error;
        setWaiting(key, shortage);
      }
      await sleep(backoffMs(failures, minRetryMs, maxRetryMs, Math.random()));
      await recheck?.();
    }
  } finally {
    setWaiting(key, undefined);
  }
}

/** Describes the shortage that is delaying an operation of this thread, if any. */
export function getShortage(): string | undefined {
  const [oldest] = waiting.values();
  return oldest;
}

/** Calls `listener` whenever the result of `getShortage` changes, for the life of this thread. */
export function watchShortage(listener: (shortage: string | undefined) => void): void {
  listeners.add(listener);
}

export function logShortages(log: Logger): void {
  watchShortage((shortage) => {
    if (shortage === undefined) log.info({}, "the shortage has passed");
    else log.warn({}, `the node is waiting for a shortage to pass (${shortage})`);
  });
}

function setWaiting(key: object, shortage: string | undefined): void {
  const before = getShortage();
  if (shortage === undefined) waiting.delete(key);
  else waiting.set(key, shortage);
  const after = getShortage();
  if (after !== before) for (const listener of listeners) listener(after);
}
