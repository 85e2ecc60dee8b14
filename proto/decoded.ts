/** A decoded protobuf message: every field is present, but nested messages may be null. */
export type Decoded<T> = {
  readonly [Name in Exclude<keyof T, `$${string}`>]-?: DecodedField<NonNullable<T[Name]>>;
};

type DecodedField<T> = T extends Uint8Array | string | number | boolean
  ? T
  : T extends (infer Item)[]
    ? (Item extends object ? Decoded<Item> : Item)[]
    : Decoded<T> | null;
