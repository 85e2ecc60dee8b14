import fc from "fast-check";
import { expect, test } from "vitest";
import { tooLarge } from "../../../rpc/frames/framing.js";
import { MessageFrames } from "../../../rpc/grpc/messageFrames.js";
import { framed } from "./support.js";

const maxBytes = 300;

/** Feeds `data` to `MessageFrames` in chunks split at `cuts`, and returns the result. */
function read(data: Buffer, cuts: readonly number[]) {
  const messages: string[] = [];
  const errors: string[] = [];
  const owner = {
    onMessage: (bytes: Buffer, start: number, end: number) =>
      messages.push(bytes.toString("hex", start, end)),
    checkSize: (bytes: number) => (bytes > maxBytes ? tooLarge("request", bytes, maxBytes) : null),
    onBadFrame: (error: Error) => errors.push(error.message),
  };
  const frames = new MessageFrames(owner);
  const ends = [...cuts.map((cut) => cut % (data.length + 1)), data.length];
  let start = 0;
  for (const end of ends.toSorted((a, b) => a - b)) {
    frames.push(data, start, end);
    start = end;
  }
  return { messages, errors, incompleteBytes: frames.incompleteBytes };
}

const message = fc.uint8Array({ maxLength: maxBytes }).map((bytes) => Buffer.from(bytes));
const cuts = fc.array(fc.nat());

test("yields the same messages regardless of how the data is split", () => {
  fc.assert(
    fc.property(fc.array(message), cuts, (sent, at) => {
      const found = read(Buffer.concat(sent.map(framed)), at);
      const messages = sent.map((bytes) => bytes.toString("hex"));
      expect(found).toEqual({ messages, errors: [], incompleteBytes: 0 });
    }),
  );
});

test("buffers an incomplete message, and stops at one that is too large or has unknown flags", () => {
  fc.assert(
    fc.property(message, cuts, fc.integer({ min: 1, max: 5 }), (first, at, missing) => {
      const good = framed(first);
      const part = good.subarray(0, good.length - missing);
      const known = [first.toString("hex")];
      const size = part.length;
      expect(read(Buffer.concat([good, part]), at).incompleteBytes).toBe(size);
      const large = framed(Buffer.alloc(maxBytes + 1));
      const flagged = Buffer.from(good);
      flagged[0] = 2;
      for (const bad of [large, flagged]) {
        const { messages, errors } = read(Buffer.concat([good, bad, good]), at);
        expect(messages).toEqual(known);
        expect(errors.length).toBe(1);
      }
    }),
  );
});
