const low32Mask = 0xffff_ffffn;

/** @throws RangeError if `value` is not a signed 64-bit integer, TypeError if it is not a bigint. */
export function signed64(value: bigint): bigint {
  return checked(value, BigInt.asIntN(64, bigintOnly(value)));
}

/** @throws RangeError if `value` is not an unsigned 64-bit integer, TypeError if it is not a bigint. */
export function unsigned64(value: bigint): bigint {
  return checked(value, BigInt.asUintN(64, bigintOnly(value)));
}

function bigintOnly(value: unknown): bigint {
  if (typeof value !== "bigint") throw new TypeError(`${String(value)} is not a bigint`);
  return value;
}

function checked(value: bigint, held: bigint): bigint {
  if (value !== held) throw new RangeError(`${value} does not fit in 64 bits`);
  return value;
}

/** Returns the low 32 bits of the two's complement, unsigned. */
export function bigLow32(value: bigint): number {
  return Number(value & low32Mask);
}

/** Returns the high 32 bits of the two's complement, unsigned. */
export function bigHigh32(value: bigint): number {
  return Number((value >> 32n) & low32Mask);
}

export function fromHalves(low: number, high: number): bigint {
  return (BigInt(high) << 32n) | BigInt(low);
}
