import { encodeMessage } from "./byteWriter.js";
import type { NamedCodec } from "./service.js";
import { RpcError, type ErrorDetail } from "./status.js";

/**
 * Encodes a message as an error detail:
 *
 *     throw new RpcError(RpcStatus.FAILED_PRECONDITION, "sold out", {
 *       details: [detail(OutOfStockCodec, { item })],
 *     });
 *
 * @throws RpcError with INVALID_ARGUMENT if the message can't be encoded.
 */
export function detail<T, Init>(codec: NamedCodec<T, Init>, message: Init): ErrorDetail {
  return { type: codec.fullName, value: encodeMessage(codec, message) };
}

/**
 * Returns the first detail of the given type in a call's error, or null if there is none.
 * @throws RpcError with INVALID_ARGUMENT if the detail can't be decoded.
 */
export function findDetail<T, Init>(error: unknown, codec: NamedCodec<T, Init>): T | null {
  if (!(error instanceof RpcError)) return null;
  const found = error.details.find(({ type }) => type === codec.fullName);
  return found === undefined ? null : codec.decode(found.value);
}
