import { expect, test } from "vitest";
import { startProvider } from "../support.js";

/** The `bytes` fields of a reply are views of the socket's read buffer, so that memory must never be reused. */
test("replies of all sizes stay intact while others arrive", async () => {
  const { stub } = await startProvider();
  const small = Array.from({ length: 300 }, (_, n) => (n * 7919) % 20_000);
  const sizes = [...small, 100_000, 300_000, 3_000_000, ...small];
  const calls = sizes.map((size, n) => stub.Get({ Key: Buffer.alloc(size, n) }));
  const replies = await Promise.all(calls);
  for (const [n, { Value }] of replies.entries())
    expect(Buffer.compare(Value, Buffer.alloc(sizes[n]!, n))).toBe(0);
});
