import { describe, expect, test } from "vitest";
import { MprpcController } from "../../rpc/index.js";
import { rpcLimits } from "../../rpc/options.js";
import { bytes } from "../support/bytes.js";
import { collect, get, getMethod, startFeed, watch } from "./streamSupport.js";
import { hold, openChannel, rawClient, text, until } from "./support.js";
import { frame } from "./wireFrames.js";

/** Metadata that exceeds the header limit fails only its own call. */

const limit = 16 * 1024;
const tooMuch = { k: "x".repeat(limit) };
const beyond = (of: "request" | "reply") => ({
  code: "RESOURCE_EXHAUSTED",
  message: expect.stringMatching(
    new RegExp(`^the ${of} header is \\d+ bytes; maxHeaderBytes is ${limit}$`),
  ) as string,
});

/** Starts a provider and a channel with one call ("held") in flight. */
async function withCallInFlight() {
  const running = await startFeed();
  const channel = openChannel(running.port);
  let lost = 0;
  channel.onConnectionLost = () => lost++;
  const { controllers, release } = hold(running.feed, "get", "held");
  await get(channel, "the first call");
  const held = get(channel, "held");
  await until(() => controllers.length === 2, "the call is running");
  /** Checks that the held call and the connection still work. */
  const unharmed = async (): Promise<void> => {
    expect(text((await get(channel, "after")).Value)).toBe("after");
    release();
    expect(text((await held).Value)).toBe("held");
    expect(lost).toBe(0);
    expect(running.provider.connections).toBe(1);
  };
  return { ...running, channel, unharmed, arrived: () => controllers.length };
}

const tooManyEntries = Array.from(
  { length: rpcLimits.maxHeaderEntries + 1 },
  () => ["k", "v"] as const,
);
const tooMany = {
  code: "RESOURCE_EXHAUSTED",
  message: "too many metadata entries: 129 (the limit is 128)",
};

describe("more than 128 metadata entries", () => {
  test("128 entries are sent in both directions", async () => {
    const { port, feed } = await startFeed();
    feed.get = ({ Key }, controller) => {
      controller.replyMetadata = controller.metadata;
      return { Value: Key };
    };
    const controller = new MprpcController({ metadata: tooManyEntries.slice(1) });
    await get(openChannel(port), "k", controller);
    expect([...controller.replyMetadata]).toEqual(tooManyEntries.slice(1));
  });

  test("in a request: the call fails without being sent", async () => {
    const { channel, unharmed, arrived } = await withCallInFlight();
    const call = get(channel, "k", { metadata: tooManyEntries });
    await expect(call).rejects.toMatchObject(tooMany);
    await unharmed();
    expect(arrived()).toBe(3);
  });

  test("from a faulty client: its connection is reset", async () => {
    const { port } = await startFeed();
    const client = await rawClient(port);
    client.send(frame({ call_id: 1, metadata: tooManyEntries.map(([key]) => ({ key })) }));
    expect(await client.ended()).toBe("RST");
  });
});

describe("request metadata over maxHeaderBytes", () => {
  test("fails the call without sending it, and other calls are unaffected", async () => {
    const { channel, unharmed, arrived } = await withCallInFlight();
    const controller = new MprpcController({ metadata: tooMuch });
    await expect(get(channel, "k", controller)).rejects.toMatchObject(beyond("request"));
    expect(controller.notSent).toBe(true);
    await unharmed();
    expect(arrived()).toBe(3);
  });

  test("is measured as part of the whole header, with the same exact limit on both sides", async () => {
    const { port } = await startFeed();
    const call = (size: number) =>
      get(openChannel(port), "k", { metadata: { k: "x".repeat(size) } });
    let size = limit;
    // Shrink the metadata until the channel sends it; the provider must then accept it too.
    for (; size > limit - 100; size--) {
      const found = await call(size).catch((error: unknown) => error);
      if (!(found instanceof Error)) break;
      expect(found).toMatchObject(beyond("request"));
    }
    expect(size).toBeLessThan(limit - 10);
    expect(size).toBeGreaterThan(limit - 100);
  });

  test("also fails the first call on a connection", async () => {
    const { provider, channel } = await startFeed();
    const call = get(channel, "k", { metadata: tooMuch });
    await expect(call).rejects.toMatchObject(beyond("request"));
    await get(channel, "k");
    expect(provider.connections).toBe(1);
  });

  test("fails a stream without sending it, and the stream does not count as open", async () => {
    const { channel, feed, unharmed } = await withCallInFlight();
    for (let round = 0; round < 600; round++) {
      const { error } = await collect(watch(channel, { metadata: tooMuch }));
      expect(error).toMatchObject(beyond("request"));
    }
    expect(feed.controllers).toHaveLength(0);
    expect((await collect(watch(channel))).values).toEqual(["one", "two"]);
    await unharmed();
  });

  test("fails a one-way call, which reports it in its controller", async () => {
    const { channel, unharmed, arrived } = await withCallInFlight();
    const controller = new MprpcController({ metadata: tooMuch });
    channel.notify(getMethod, { Key: bytes("k") }, controller);
    expect(controller.error()).toMatchObject(beyond("request"));
    expect(controller.notSent).toBe(true);
    await unharmed();
    expect(arrived()).toBe(3);
  });
});
