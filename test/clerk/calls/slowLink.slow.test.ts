import { describe, expect, it } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { bytes } from "../../../clerk/values/codecs.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { serveModel } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { openedHarness } from "../harness.js";
import { SlowLink } from "./slowLink.js";

const MiB = 1024 * 1024;
const value = Buffer.alloc(MiB, "v");

describe("an attempt", () => {
  const settings = { attemptTimeoutMs: 500, silenceMs: Infinity };

  it("has a timeout that scales with its size at the minimum bandwidth", async () => {
    const { clerk, nodes, clock } = await openedHarness(2, settings);
    const put = clerk.put("x", value);
    await clock.advance(8_000);
    expect(nodes[1]!.requests).toHaveLength(0);
    nodes[0]!.only.reply("OK");
    await put;
  });

  it("has a timeout that includes the bytes queued ahead of it", async () => {
    const { clerk, nodes, clock } = await openedHarness(2, settings);
    const calls = [clerk.put("x", value), clerk.get("y")];
    await clock.advance(8_000);
    expect(nodes[1]!.requests).toHaveLength(0);
    for (const request of nodes[0]!.open) request.reply("OK");
    await Promise.all(calls);
    void clerk.put("z", "1").catch(() => {});
    await clock.advance(500);
    expect(nodes[1]!.open).toHaveLength(1);
  });

  it("that is abandoned at a follower returns to the leader, not to another follower", async () => {
    const { clerk, nodes, clock } = await openedHarness(3, { silenceMs: 100 });
    for (const [id, node] of nodes.entries()) node.report(0, id === 1 ? Infinity : 10);
    const put = clerk.put("x", value);
    await clock.advance(1);
    nodes[0]!.only.reply("ErrWrongLeader");
    await clock.advance(500);
    expect(nodes[1]!.only.cancelled).toBe(true);
    expect(nodes[2]!.requests).toHaveLength(0);
    nodes[0]!.only.reply("OK");
    await put;
  });

  it("of a large put fails over from a hung leader immediately", async () => {
    const { clerk, nodes, clock } = await openedHarness(3, { silenceMs: 100 });
    for (const node of nodes.slice(1)) node.onRequest = (request) => request.reply("OK");
    for (const [id, node] of nodes.entries()) node.report(1, id === 0 ? Infinity : 0);
    const put = clerk.put("x", value);
    await clock.advance(260);
    await put;
    expect(nodes[0]!.only.cancelled).toBe(true);
  });
});

describe("over a slow link", () => {
  it("large values arrive in both directions, even with a short attemptTimeoutMs", async () => {
    const server = closeAfterTest(await serveModel(new StoreModel()));
    const link = closeAfterTest(new SlowLink(server.address, 2 * MiB));
    const clerk = closeAfterTest(new Clerk([await link.open()], { attemptTimeoutMs: 300 }));
    const large = Buffer.alloc(3 * MiB, "v");
    await clerk.put("x", large);
    expect((await clerk.withCodec(bytes).get("x"))?.equals(large)).toBe(true);
  });

  it("sending a large value does not count as silence, although the kernel buffers it immediately", async () => {
    const server = closeAfterTest(await serveModel(new StoreModel()));
    const link = closeAfterTest(new SlowLink(server.address, MiB));
    const rpc = { keepaliveMs: 200, keepaliveTimeoutMs: 100 };
    const clerk = closeAfterTest(new Clerk([await link.open()], { rpc, timeoutMs: 20_000 }));
    await clerk.put("small", "1");
    await clerk.put("x", Buffer.alloc(2 * MiB, "v"));
    // A dropped connection would have caused everything to be resent.
    expect(link.bytesSent).toBeLessThan(3 * MiB);
  });
});
