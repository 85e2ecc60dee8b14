import { codedError } from "../lib/errors.js";
import type { Logger } from "../lib/logger.js";
import { performance } from "../lib/timers.js";
import { warnWithCause } from "../lib/warnings.js";
import type { ServerErrorContext } from "./server/serverErrors.js";
import { RpcError } from "./status.js";

/** Minimum interval between two log messages. */
const minIntervalMs = 5_000;

/** A rate-limited logger for problems that can occur many times per second. */
export class ThrottledLog {
  readonly #write: Logger["warn"];
  #loggedAt = -Infinity;

  /** @param write writes one log message. */
  constructor(write: Logger["warn"]) {
    this.#write = write;
  }

  add(fields: object, text: string): void {
    const now = performance.now();
    if (now - this.#loggedAt < minIntervalMs) return;
    this.#loggedAt = now;
    this.#write(fields, text);
  }
}

/**
 * Creates an `onError` handler for a provider. Logging is rate-limited per method, with one shared limit for connection
 * errors, so that an unauthenticated client cannot fill the disk by sending garbage.
 */
export function createCallErrorLogger(
  log: Pick<Logger, "warn">,
  serverName: string,
): (err: Error, context: ServerErrorContext) => void {
  const logs = new Map<string, ThrottledLog>();
  return (err, { peer, method }) => {
    const methodLog = logs.get(method) ?? new ThrottledLog((...line) => log.warn(...line));
    logs.set(method, methodLog);
    const source = peer === "" ? "server" : "connection";
    const step = method === "classifyCaller" ? "authentication" : "call";
    const text = method === "" ? `${source} error` : `${step} failed`;
    methodLog.add({ err, peer, method }, `${serverName} ${text}`);
  };
}

/** Creates the default `onError` handler, which emits process warnings. */
export function createCallErrorWarner(): (error: Error, context: ServerErrorContext) => void {
  const report = createCallErrorLogger({ warn: emitWarning }, "RPC");
  return (error, context) => {
    // Any client can cause an error of its own connection.
    if (context.method === "" && context.peer !== "") return;
    const isDeliberate = context.method === "classifyCaller" && error instanceof RpcError;
    if (!isDeliberate) report(error, context);
  };
}

function emitWarning({ err, method }: { err?: Error; method?: string }): void {
  warnWithCause(
    codedError("mprpc-raft/rpc", `${method || "an RPC server's operation"} failed`, err),
  );
}
