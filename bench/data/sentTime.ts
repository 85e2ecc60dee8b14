/** Embeds the send time in the first bytes of a value. All threads share the same clock. */
const timeMs = new Float64Array(1);
const timeBytes = new Uint8Array(timeMs.buffer);
const originMs = Number(process.hrtime.bigint()) / 1e6 - performance.now();

export function monotonicMs(): number {
  return originMs + performance.now();
}

/** Returns a copy of `value` stamped with `sentMs`. */
export function stamped(value: Uint8Array, sentMs: number): Uint8Array {
  const copy = Uint8Array.from(value);
  timeMs[0] = sentMs;
  copy.set(timeBytes);
  return copy;
}

/** Reads the timestamp of the value at offset `start`. */
export function readSentMs(bytes: Uint8Array, start: number): number {
  for (let i = 0; i < timeBytes.length; i++) timeBytes[i] = bytes[start + i]!;
  return timeMs[0]!;
}
