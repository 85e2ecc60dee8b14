import { isError, messageOf } from "../../lib/errors.js";
import { RpcError, RpcStatus } from "../api/status.js";

/** Whether the operating system reported this error, rather than our own code. */
export function isSystemError(error: unknown): boolean {
  return isError(error) && "syscall" in error;
}

/**
 * Makes an RpcError with UNAVAILABLE from a system error; `doing` says what failed. This is the
 * only place where such errors are translated.
 */
export function unavailable(doing: string, error: unknown): RpcError {
  if (error instanceof RpcError) return error;
  const text = describe(error);
  return new RpcError(RpcStatus.UNAVAILABLE, `${doing}: ${text}`, { cause: error });
}

function describe(error: unknown): string {
  // Node tried several addresses of one host name. The AggregateError itself has no text.
  if (isError(error) && error.name === "AggregateError")
    return (error as AggregateError).errors.map(describe).join("; ");
  return messageOf(error);
}
