/** Errors raised by the provider itself rather than by a handler. */

import { isError, getErrorMessage } from "../../lib/errors.js";
import type { MprpcController } from "../mprpcController.js";
import { RpcError, RpcStatus } from "../status.js";

/** Context of a server-side error, for logging. */
export interface ServerErrorContext {
  /** Address and port of the client. */
  readonly peer: string;
  /** `service.method`, or `classifyCaller` if that hook has failed; empty for connection-level errors. */
  readonly method: string;
}

export function shuttingDown(): RpcError {
  return new RpcError(RpcStatus.UNAVAILABLE, "the server is shutting down");
}

export function deadlineExceeded(): RpcError {
  return new RpcError(RpcStatus.DEADLINE_EXCEEDED, "deadline exceeded");
}

export function overloaded(maxCalls: number): RpcError {
  const text = `server overloaded: ${maxCalls} calls in flight (maxTotalCallsInFlight)`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function outOfRequestMemory(maxBytes: number): RpcError {
  const text = `server overloaded: requests in flight exceed ${maxBytes} bytes (maxTotalRequestBytes)`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function queueFull(maxBytes: number): RpcError {
  const text = `server overloaded: waiting requests exceed ${maxBytes} bytes; retry with backoff`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyFields(maxFields: number): RpcError {
  const text = `the request has more than ${maxFields} fields (maxRequestFields)`;
  return new RpcError(RpcStatus.INVALID_ARGUMENT, text);
}

export function tooManyStreams(maxStreams: number): RpcError {
  const text = `too many streams on this connection (maxStreams is ${maxStreams})`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyWaiting(calls: number): RpcError {
  const text = `too many blocking calls on this connection: ${calls} are already waiting`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooMuchMemory(): RpcError {
  const text = "the requests of this connection's streams exceed the memory limit";
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyAbandoned(calls: number): RpcError {
  const text = `too many abandoned calls on this connection: ${calls} handlers are still running`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyUnauthenticated(calls: number): RpcError {
  const text = `server overloaded: ${calls} unauthenticated calls of this method are still running; retry with backoff`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function callsStalled(maxCalls: number): RpcError {
  const text = `this connection is at maxCallsInFlight (${maxCalls}) or the service's maxRequestBytesInFlight, and no call is completing`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function undecodable(cause: unknown): RpcError {
  const text = getErrorMessage(cause);
  return new RpcError(RpcStatus.INVALID_ARGUMENT, `failed to decode request: ${text}`);
}

/** Returns the client-facing error for an unsendable reply. Size errors pass through; encoding errors are masked. */
export function unsendable(cause: unknown): RpcError {
  if (cause instanceof RpcError && cause.status === RpcStatus.RESOURCE_EXHAUSTED) return cause;
  return new RpcError(RpcStatus.INTERNAL, "failed to encode reply", { cause });
}

/** Returns true if the call failed with an unexpected exception rather than an RpcError or a cancellation. */
export function isFault(controller: MprpcController): boolean {
  const { cause } = controller;
  if (cause === undefined || cause instanceof RpcError) return false;
  if (!controller.isCanceled() || !isError(cause)) return true;
  return cause.name !== "AbortError" && cause.cause !== controller.abortSignal.reason;
}
