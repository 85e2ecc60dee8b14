import { AsyncResource } from "node:async_hooks";

/** Returns the current async context, so that shared code can later call back into it with `runInAsyncScope`. */
export function captureContext(): AsyncResource {
  return new AsyncResource("mprpc-raft");
}

/** Binds `task` to the current async context. `AsyncResource.bind` does the same, but is much slower. */
export function bindContext(task: () => void): () => void {
  const context = captureContext();
  return () => context.runInAsyncScope(task);
}

/** The symbols under which Node.js keeps the values of `AsyncLocalStorage` in a resource. */
const storageKeys: ReadonlySet<string | undefined> = new Set([
  "kResourceStore", // Before Node.js 24.
  "context_frame", // Since Node.js 24.
  "kAsyncLocalStorageContext", // Node.js 26 with --no-async-context-frame.
]);

/**
 * Returns a context without `AsyncLocalStorage` values. This module may be loaded while a request is served, and
 * Node.js has no API to leave a context for all storages at once.
 */
function createEmptyContext(): AsyncResource {
  const context = captureContext();
  for (const key of Object.getOwnPropertySymbols(context))
    if (storageKeys.has(key.description)) Reflect.deleteProperty(context, key);
  return context;
}

const empty = createEmptyContext();

/**
 * Runs `task` outside of the caller's async context. A timer, socket or promise that several callers share would
 * otherwise expose the first caller's `AsyncLocalStorage` to the others, and keep it from being collected.
 */
export function inBackground<Result>(task: () => Result): Result {
  // Each task gets a copy, because before Node.js 24 `run` and `enterWith` modify the context that they are called in.
  return empty.runInAsyncScope(captureContext).runInAsyncScope(task);
}
