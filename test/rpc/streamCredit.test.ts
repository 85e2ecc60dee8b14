import fc from "fast-check";
import { describe, expect, test } from "vitest";
import { bytes } from "../support/bytes.js";
import { collect, endless, get, startFeed, watch } from "./streamSupport.js";
import { openChannel, rawClient, settled, text, until } from "./support.js";
import { feedFrame, readReplies, type ReplyFrame } from "./wireFrames.js";

/** Credit charged per message in addition to its size; see proto/rpcheader.proto. */
const overhead = 16;
/** Tag and length of a value of up to 127 bytes. */
const fieldBytes = 2;
const more = 1;
const size = 100;
const cost = size + fieldBytes + overhead;

const messagesOf = (frames: readonly ReplyFrame[], callId: number): ReplyFrame[] =>
  frames.filter(({ call_id, flags }) => call_id === callId && (flags & more) !== 0);
const endOf = (frames: readonly ReplyFrame[], callId: number): ReplyFrame | undefined =>
  frames.find(({ call_id, flags }) => call_id === callId && (flags & more) === 0);

describe("server-side flow control", () => {
  test.each([
    ["the window in the request", 10 * cost, 10],
    ["a window that is not a multiple of the message cost", 10 * cost + 1, 11],
    ["a window smaller than one message", 1, 1],
    ["0, which means 65,536", 0, Math.ceil(65_536 / cost)],
  ])("sends up to the granted credit: %s", async (_name, credit, count) => {
    const { feed, port } = await startFeed();
    const forever = feed.streamEndlessly(size);
    const client = await rawClient(port);
    client.send(feedFrame("Watch", { call_id: 7, credit }));
    await until(() => messagesOf(readReplies(client.received), 7).length === count, "the window");
    await settled();
    expect(messagesOf(readReplies(client.received), 7)).toHaveLength(count);
    // The server has not pulled further messages from the handler either.
    expect(forever.made).toBe(count);
    client.send(feedFrame("", { service_name: bytes(""), call_id: 7, flags: 8, credit: 3 * cost }));
    const granted = Math.ceil(((credit || 65_536) + 3 * cost) / cost);
    await until(() => messagesOf(readReplies(client.received), 7).length === granted, "the grant");
    await settled();
    expect(messagesOf(readReplies(client.received), 7)).toHaveLength(granted);
  });

  test("a message larger than the window is sent, and the next one waits for more credit", async () => {
    const { feed, port } = await startFeed();
    const forever = feed.streamEndlessly(10_000);
    const client = await rawClient(port);
    const grant = (credit: number) =>
      client.send(feedFrame("", { service_name: bytes(""), call_id: 1, flags: 8, credit }));
    client.send(feedFrame("Watch", { call_id: 1, credit: 100 }));
    await until(() => forever.made === 1, "the first message");
    grant(9_000);
    await settled();
    expect(forever.made).toBe(1);
    grant(1_000);
    await until(
      () => messagesOf(readReplies(client.received), 1).length === 2,
      "the second message",
    );
    expect(forever.made).toBe(2);
  });

  test("credit above the maximum fails the stream, but not the connection", async () => {
    const { feed, port } = await startFeed();
    const forever = feed.streamEndlessly(10);
    const client = await rawClient(port);
    client.send(feedFrame("Watch", { call_id: 1, credit: 2 ** 31 }));
    await until(
      () => endOf(readReplies(client.received), 1) !== undefined,
      "the immediate rejection",
    );
    expect(forever.made).toBe(0);
    client.send(feedFrame("Watch", { call_id: 2, credit: 1 }));
    await until(() => forever.made === 1, "the stream runs");
    for (let grants = 0; grants < 2; grants++) {
      const credit = 2 ** 31 - 1;
      client.send(feedFrame("", { service_name: bytes(""), call_id: 2, flags: 8, credit }));
    }
    await until(
      () => endOf(readReplies(client.received), 2) !== undefined,
      "the end of the stream",
    );
    for (const id of [1, 2]) {
      expect(endOf(readReplies(client.received), id)).toMatchObject({
        status: 3,
        error_text: "stream credit exceeds 2147483647 bytes",
      });
    }
    await until(() => forever.closed === 1, "the handler's iterator was closed");
    client.send(feedFrame("Get", { call_id: 3 }));
    await until(
      () => endOf(readReplies(client.received), 3)?.status === 0,
      "another call succeeds",
    );
  });

  test("credit for an unknown or completed call is ignored", async () => {
    const { port } = await startFeed();
    const client = await rawClient(port);
    const grant = (call_id: number) =>
      client.send(feedFrame("", { service_name: bytes(""), call_id, flags: 8, credit: 5 }));
    grant(0);
    grant(77);
    client.send(feedFrame("Watch", { call_id: 1 }));
    await until(
      () => endOf(readReplies(client.received), 1) !== undefined,
      "the end of the stream",
    );
    grant(1);
    client.send(feedFrame("Get", { call_id: 2 }));
    await until(() => endOf(readReplies(client.received), 2) !== undefined, "a reply");
    expect(endOf(readReplies(client.received), 2)).toMatchObject({ status: 0 });
    expect(client.ending).toBe("open");
  });

  test("messages have the flag MORE; the last frame has a status, no MORE and no message", async () => {
    const { port } = await startFeed();
    const client = await rawClient(port);
    client.send(feedFrame("Watch", { call_id: 9 }));
    await until(
      () => endOf(readReplies(client.received), 9) !== undefined,
      "the end of the stream",
    );
    const frames = readReplies(client.received).filter(({ call_id }) => call_id === 9);
    expect(frames.map(({ flags, status, body }) => [flags, status, text(body).slice(2)])).toEqual([
      [more, 0, "one"],
      [more, 0, "two"],
      [0, 0, ""],
    ]);
  });
});

describe("backpressure", () => {
  test("a client receives one window up front, and more only as it reads", async () => {
    const { feed, port } = await startFeed();
    const forever = feed.streamEndlessly(size);
    const channel = openChannel(port, { streamWindowBytes: 10 * cost });
    const stream = watch(channel);
    await until(() => forever.made === 10, "a full window");
    await settled();
    expect(forever.made).toBe(10);
    for (let taken = 1; taken <= 200; taken++) {
      await stream.next();
      expect(forever.made).toBeLessThanOrEqual(10 + taken);
    }
    await until(() => forever.made >= 200, "the consumed credit is replenished");
    stream.cancel();
    await until(() => forever.closed === 1, "closed");
  });

  test("an unread stream does not delay other streams or calls", async () => {
    const { feed, channel } = await startFeed();
    const stuck = endless(1_000);
    feed.watch = () => stuck.iterable;
    const unread = watch(channel);
    await until(() => stuck.made * 1_000 > 64_000, "the window is full");
    feed.watch = async function* () {
      for (let index = 0; index < 500; index++) yield { Value: new Uint8Array(1_000) };
    };
    expect((await collect(watch(channel))).values).toHaveLength(500);
    expect(text((await get(channel, "k")).Value)).toBe("k");
    await unread.return();
  });

  test("no messages are produced for a client that does not read its socket, whatever credit it grants", async () => {
    const { feed, port } = await startFeed();
    const large = 100_000;
    const forever = feed.streamEndlessly(large);
    const client = await rawClient(port);
    client.socket.pause();
    client.send(feedFrame("Watch", { call_id: 1, credit: 2 ** 31 - 1 }));
    await until(() => forever.made * large > 1 << 20, "the output buffer is full");
    let before = -1;
    // Messages are produced until the kernel's buffers are full as well.
    while (before !== forever.made) {
      before = forever.made;
      for (let rounds = 0; rounds < 10; rounds++) await settled();
    }
    expect(forever.made * large).toBeLessThan(32 << 20);
    client.socket.resume();
    await until(() => forever.made > before + 100, "production resumes");
  });

  test("a stream that always has messages does not block other calls", async () => {
    const { feed, port } = await startFeed();
    feed.streamEndlessly(1);
    const channel = openChannel(port, { streamWindowBytes: 2 ** 31 - 1 });
    const stream = watch(channel);
    await stream.next();
    expect(text((await get(channel, "k")).Value)).toBe("k");
    await stream.return();
  });

  test("each message arrives once and in order, for any message size, window and client speed", async () => {
    const { feed, port } = await startFeed();
    await fc.assert(
      fc.asyncProperty(
        fc.array(fc.integer({ min: 0, max: 3_000 }), { maxLength: 60 }),
        fc.integer({ min: 1, max: 5_000 }),
        fc.array(fc.integer({ min: 0, max: 3 }), { minLength: 1, maxLength: 10 }),
        async (sizes, streamWindowBytes, pauses) => {
          const channel = openChannel(port, { streamWindowBytes });
          let madeBytes = 0;
          feed.watch = async function* () {
            for (const [index, length] of sizes.entries()) {
              const value = new Uint8Array(length).fill(index);
              madeBytes += length;
              yield { Value: value };
            }
          };
          let index = 0;
          let takenBytes = 0;
          for await (const { Value } of watch(channel)) {
            expect(Buffer.alloc(sizes[index]!, index).equals(Value)).toBe(true);
            takenBytes += Value.length;
            // The window may be exceeded by one message, and the client holds another one.
            expect(madeBytes - takenBytes).toBeLessThanOrEqual(streamWindowBytes + 2 * 3_000);
            for (let ticks = pauses[index % pauses.length]!; ticks > 0; ticks--) {
              await new Promise((resolve) => setImmediate(resolve));
            }
            index++;
          }
          expect(index).toBe(sizes.length);
          channel.close();
        },
      ),
      { numRuns: 40 },
    );
  });
});
