import { once } from "node:events";
import { MessageChannel } from "node:worker_threads";
import fc from "fast-check";
import { describe, expect, it } from "vitest";
import { createPortSocket } from "../../embed/portSocket.js";

/** Writes each group of chunks while corked, and overwrites them at once, as a connection reuses its buffer. */
async function transfer(groups: readonly (readonly Buffer[])[]) {
  const { port1, port2 } = new MessageChannel();
  const [writer, reader] = [createPortSocket(port1), createPortSocket(port2)];
  const received: Buffer[] = [];
  reader.on("data", (chunk) => received.push(chunk));
  await once(writer, "connect");
  for (const chunks of groups) {
    const copies = chunks.map((chunk) => Buffer.from(chunk));
    if (copies.length > 1) writer.cork();
    for (const copy of copies) writer.write(copy);
    if (copies.length > 1) writer.uncork();
    expect(writer.writableLength).toBe(0);
    for (const copy of copies) copy.fill(0);
  }
  writer.destroySoon();
  await once(reader, "close");
  return { received, counts: [writer.bytesWritten, reader.bytesRead] };
}

describe("a socket between threads", () => {
  it("delivers the bytes in order, although the writer reuses its buffers", async () => {
    const chunk = fc
      .tuple(fc.integer({ min: 1, max: 70_000 }), fc.uint8Array({ minLength: 1 }))
      .map(([length, pattern]) => Buffer.alloc(length, pattern));
    const groups = fc.array(fc.array(chunk, { minLength: 1, maxLength: 4 }), { maxLength: 4 });
    const property = fc.asyncProperty(groups, async (sent) => {
      const expected = Buffer.concat(sent.flat());
      const { received, counts } = await transfer(sent);
      expect(Buffer.concat(received).equals(expected)).toBe(true);
      expect(counts).toEqual([expected.length, expected.length]);
    });
    await fc.assert(property, { seed: 1, numRuns: 40 });
  });

  it("delivers the parts of a frame as one chunk", async () => {
    const { received } = await transfer([
      ["head", "value", "tail"].map((part) => Buffer.from(part)),
    ]);
    expect(received.map(String)).toEqual(["headvaluetail"]);
  });
});
