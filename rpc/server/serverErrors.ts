/** Errors that come from the provider itself, not from a handler. */
import { isError, messageOf } from "../../lib/errors.js";
import type { MprpcController } from "../mprpcController.js";
import { RpcError, RpcStatus } from "../api/status.js";

/** Where an error in a provider happened; for logs. */
export interface ServerErrorContext {
  /** Address and port of the client. */
  readonly peer: string;
  /** `service.method`; empty for an error of the connection. */
  readonly method: string;
}

export function shuttingDown(): RpcError {
  return new RpcError(RpcStatus.UNAVAILABLE, "the server is shutting down");
}

export function overloaded(maxCalls: number): RpcError {
  const text = `the server has ${maxCalls} calls in flight; maxTotalCallsInFlight allows no more`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function notImplemented(method: string): RpcError {
  return new RpcError(RpcStatus.UNIMPLEMENTED, `${method} is not implemented`);
}

export function tooManyStreams(maxStreams: number): RpcError {
  const text = `${maxStreams} streams are open on this connection`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyWaiting(calls: number): RpcError {
  const text = `${calls} calls of this connection already wait for other clients`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooMuchMemory(): RpcError {
  const text = "the requests of this connection that wait or are incomplete take too much memory";
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function tooManyAbandoned(calls: number): RpcError {
  const text = `${calls} calls of this connection still run although the client has stopped waiting`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function noCallEnds(maxCalls: number): RpcError {
  const text = `the calls of this connection fill maxCallsInFlight (${maxCalls}) or their service's maxRequestBytesInFlight, and none ends`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

export function undecodable(cause: unknown): RpcError {
  const text = messageOf(cause);
  return new RpcError(RpcStatus.INVALID_ARGUMENT, `the request can't be decoded: ${text}`);
}

/** What a client is told of a reply that can't be sent: that it is too large, but not why it can't be encoded. */
export function unsendable(cause: unknown): RpcError {
  if (cause instanceof RpcError && cause.status === RpcStatus.RESOURCE_EXHAUSTED) return cause;
  return new RpcError(RpcStatus.INTERNAL, "the reply can't be encoded", { cause });
}

/** Whether a call failed by a bug in its handler, rather than by an RpcError or a cancel. */
export function isFault(controller: MprpcController): boolean {
  const { cause } = controller;
  if (cause === undefined || cause instanceof RpcError) return false;
  return !(controller.isCanceled() && isError(cause) && cause.name === "AbortError");
}
