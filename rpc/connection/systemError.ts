import { formatAddress } from "../../lib/address.js";
import { isError, getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { RpcError, RpcStatus } from "../status.js";

/** Returns true if the error comes from a system call. */
export function isSystemError(error: unknown): boolean {
  return isError(error) && "syscall" in error;
}

/** Converts a system error to an RpcError with UNAVAILABLE. All system errors are translated here. */
export function unavailable(operation: string, address: string, error: unknown): RpcError {
  if (error instanceof RpcError) return error;
  const text = `${operation} ${address}: ${describeSystemError(error, address)}`;
  return new RpcError(RpcStatus.UNAVAILABLE, text, { cause: error });
}

/** Omits `target`, the address that the caller's message names. A resolved address that differs is kept. */
export function describeSystemError(error: unknown, target: string): string {
  // Node tried several addresses for the host name. The AggregateError itself has no message.
  if (isError(error) && error.name === "AggregateError")
    return (error as AggregateError).errors.map((it) => describeSystemError(it, target)).join("; ");
  if (isError(error) && "hostname" in error)
    return `cannot resolve the host name (${getErrorCode(error)})`;
  const { address = "", port = 0 } = Object(error) as { address?: string; port?: number };
  const used = formatAddress({ host: address, port });
  // Node writes IPv6 addresses without brackets.
  return getErrorMessage(error).replace(` ${address}:${port}`, used === target ? "" : ` ${used}`);
}
