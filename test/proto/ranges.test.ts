import { expect, it } from "vitest";
import { endOfKeys, prefixRange } from "../../proto/keyValue.js";

it("prefixRange ends at the next prefix of the same length, and does not mutate its input", () => {
  const prefix = Buffer.from("ab");
  expect(prefixRange(prefix)).toEqual({ key: Buffer.from("ab"), end: new Uint8Array([97, 99]) });
  expect(prefix.toString()).toBe("ab");
  expect(prefixRange(Uint8Array.of(1, 255, 255)).end).toEqual(Uint8Array.of(2));
  expect(prefixRange(Uint8Array.of(255)).end).toEqual(endOfKeys);
});
