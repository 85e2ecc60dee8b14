import { decodePart, type Codec } from "../service.js";
import { copyOut } from "../frames/gatherer.js";
import { fieldBudget } from "../messageReader.js";
import { tooManyFields, undecodable } from "./serverErrors.js";

/** Estimated memory of a decoded field or metadata entry, without its content. */
export const bytesPerField = 64;

/** The result of the last `decodeRequest`, which is not returned, to avoid an allocation per call. */
export const decoded = {
  /** Estimated memory that the request retains. */
  bytes: 0,
};

/**
 * Decodes the request in `bytes[start..end)`. A field takes as little as two bytes, so its decoded form can be 50 times
 * larger; `maxFields` bounds that memory and the time to allocate it.
 * @param isRetained true if the request may be held for long. It then does not reference a much larger `bytes`.
 * @throws RpcError if the request is malformed or has more than `maxFields` fields.
 */
export function decodeRequest(
  codec: Codec<unknown>,
  bytes: Buffer,
  start: number,
  end: number,
  maxFields: number,
  isRetained: boolean,
): unknown {
  fieldBudget.left = maxFields;
  try {
    const request =
      isRetained && (end - start) * 2 <= bytes.length
        ? codec.decode(copyOut(bytes, start, end))
        : decodePart(codec, bytes, start, end);
    const fields = maxFields === Infinity ? 0 : maxFields - fieldBudget.left;
    decoded.bytes = Math.max(end - start, Math.ceil(fields) * bytesPerField);
    return request;
  } catch (error) {
    throw fieldBudget.left < 0 ? tooManyFields(maxFields) : undecodable(error);
  } finally {
    fieldBudget.left = Infinity;
  }
}
