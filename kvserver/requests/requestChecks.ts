/** Stateless request validation. Each check returns an error message, or null if the request is valid. */
import { replicated } from "../../proto/limits.js";

export function checkKey(key: Uint8Array, maxKeyBytes: number): string | null {
  if (key.length <= maxKeyBytes) return null;
  return `key too long (${key.length} bytes, maxKeyBytes is ${maxKeyBytes})`;
}

export function checkClientId(clientId: Uint8Array): string | null {
  const maxBytes = replicated.maxClientIdBytes;
  if (clientId.length <= maxBytes) return null;
  return `ClientId too long (${clientId.length} bytes, max ${maxBytes})`;
}

export function checkValue(value: Uint8Array): string | null {
  if (value.length <= replicated.maxValueBytes) return null;
  return `value too large (${value.length} bytes, max ${replicated.maxValueBytes})`;
}

export function checkRequestId(id: number, firstUnfinished: number): string | null {
  const { maxSessionWindow } = replicated;
  if (id < 0 || firstUnfinished < 0) return "RequestId or first_unfinished is negative";
  if (firstUnfinished === 0 || id < firstUnfinished + maxSessionWindow) return null;
  return `RequestId ${id} is ${maxSessionWindow} or more past first_unfinished ${firstUnfinished}`;
}
