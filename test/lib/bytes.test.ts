import * as fc from "fast-check";
import { expect, test } from "vitest";
import { compareBytes } from "../../lib/bytes.js";

test("compareBytes orders short and long keys as Buffer.compare does", () => {
  const start = fc.uint8Array({ maxLength: 130, size: "max" });
  const end = fc.uint8Array({ maxLength: 2 });
  fc.assert(
    fc.property(start, end, end, (common, oneEnd, otherEnd) => {
      const [one, other] = [Buffer.concat([common, oneEnd]), Buffer.concat([common, otherEnd])];
      expect(Math.sign(compareBytes(one, other))).toBe(Buffer.compare(one, other));
    }),
  );
});
