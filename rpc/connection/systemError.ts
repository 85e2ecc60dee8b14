import { isError, getErrorMessage } from "../../lib/errors.js";
import { RpcError, RpcStatus } from "../status.js";

/** Returns true if the error comes from a system call. */
export function isSystemError(error: unknown): boolean {
  return isError(error) && "syscall" in error;
}

/**
 * Converts a system error to an RpcError with UNAVAILABLE, prefixed with the failed `operation`. All system errors are
 * translated here.
 */
export function unavailable(operation: string, error: unknown): RpcError {
  if (error instanceof RpcError) return error;
  const text = describe(error);
  return new RpcError(RpcStatus.UNAVAILABLE, `${operation}: ${text}`, { cause: error });
}

function describe(error: unknown): string {
  // Node tried several addresses for the host name. The AggregateError itself has no message.
  if (isError(error) && error.name === "AggregateError")
    return (error as AggregateError).errors.map(describe).join("; ");
  return getErrorMessage(error);
}
