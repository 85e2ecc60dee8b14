/**
 * The error of an outgoing call describes another service: its address, its data, and its opinion of this server's
 * credentials. If a handler lets it escape, the handler's own client must not receive it.
 */

import { RpcError, RpcStatus } from "./status.js";

/** A registered symbol, because the stub and the server may come from different copies of this package. */
const outgoing = Symbol.for("mprpc-raft outgoing call");

export function markOutgoing(error: RpcError): void {
  Object.defineProperty(error, outgoing, { value: true });
}

export function isOutgoing(error: RpcError): boolean {
  return outgoing in error;
}

/** Returns the status that the client of a handler receives for this exception. */
export function getDisclosedStatus(thrown: unknown): RpcStatus {
  if (!(thrown instanceof RpcError)) return RpcStatus.INTERNAL;
  const { status } = thrown;
  // These two propagate along a chain of calls, and reveal nothing about the other service.
  const propagates = status === RpcStatus.CANCELLED || status === RpcStatus.DEADLINE_EXCEEDED;
  return propagates || !isOutgoing(thrown) ? status : RpcStatus.INTERNAL;
}

/** Returns the error to report to `onError`. */
export function describeUncaught(cause: RpcError): Error {
  const problem = `an outgoing call failed with ${cause.code}: ${cause.message}`;
  const advice = "to pass the error on to the client, catch it and throw error.forward()";
  return new Error(`${problem}; ${advice}`, { cause });
}
