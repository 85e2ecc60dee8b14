import { describe, expect, test } from "vitest";
import type { CallOptions } from "../../../rpc/index.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { bytes } from "../../support/bytes.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import {
  closeLater,
  connectKv,
  hex,
  hold,
  openChannel,
  rawClient,
  settled,
  startProvider,
  text,
  until,
  type RawServer,
  type RawSocket,
} from "../support.js";
import { getFrame, replyFrame, scriptedServer } from "../wireFrames.js";

/** The first calls on a connection, before the client knows the server's protocol version. */

/** Starts a provider that blocks calls with the key "slow". */
async function withSlowCalls() {
  const { port, service } = await startProvider();
  return { port, ...hold(service, "get", "slow") };
}

describe("while the first call on a connection is running", () => {
  test("other calls are sent and complete", async () => {
    const { port, release } = await withSlowCalls();
    const { stub } = connectKv(port);
    const slow = stub.Get({ Key: bytes("slow") });
    // Shorter than keepaliveMs, after which the server would send a ping.
    const timeoutMs = rpcDefaults.keepaliveMs / 2;
    const others = ["a", "b", "c"].map((key) => stub.Get({ Key: bytes(key) }, { timeoutMs }));
    expect((await Promise.all(others)).map(({ Value }) => text(Value))).toEqual(["a", "b", "c"]);
    release();
    expect(text((await slow).Value)).toBe("slow");
  });

  test.each<[string, () => CallOptions, string]>([
    ["the deadline", () => ({ timeoutMs: 300 }), "DEADLINE_EXCEEDED"],
    ["the cancellation", () => ({ signal: AbortSignal.timeout(300) }), "CANCELLED"],
  ])(
    "%s of the first call fails only that call, and the connection stays open",
    async (_name, options, code) => {
      const { port } = await withSlowCalls();
      const channel = openChannel(port);
      let lost = 0;
      channel.onConnectionLost = () => lost++;
      const stub = new kvServerRpc_Stub(channel);
      const slow = stub.Get({ Key: bytes("slow") }, options());
      const others = ["a", "b"].map((key) => stub.Get({ Key: bytes(key) }));
      await expect(slow).rejects.toMatchObject({ code });
      expect((await Promise.all(others)).map(({ Value }) => text(Value))).toEqual(["a", "b"]);
      expect(lost).toBe(0);
    },
  );
});

/** Starts a server whose connections hang once they receive a call with a short timeout. */
function silentAfterShortCall(): Promise<RawServer> {
  const silent = new Set<RawSocket>();
  return scriptedServer((connection, { call_id, timeout_ms }) => {
    if (timeout_ms <= 100) silent.add(connection);
    if (!silent.has(connection)) connection.send(replyFrame({ call_id }));
  });
}

describe("when the first call fails before the server has replied", () => {
  test("queued calls are sent on the next connection", async () => {
    const server = await silentAfterShortCall();
    const { stub } = connectKv(server.port);
    const early = [50, 100].map((timeoutMs) => stub.Get({}, { timeoutMs }));
    const waiting = Array.from({ length: 3 }, () => stub.Get({}));
    for (const call of early) {
      await expect(call).rejects.toMatchObject({ code: "DEADLINE_EXCEEDED" });
    }
    expect(await Promise.all(waiting)).toHaveLength(3);
  });

  test("a steady load recovers, even though the oldest queued call always times out", async () => {
    const server = await scriptedServer((connection, { call_id }) => {
      if (server.connections.length === 1) return;
      setTimeout(() => connection.send(replyFrame({ call_id })), 300);
    });
    const { stub } = connectKv(server.port);
    let responded = 0;
    const call = (): void => {
      stub.Get({}, { timeoutMs: 1_000 }).then(
        () => responded++,
        () => {},
      );
    };
    const load = setInterval(call, 5);
    closeLater(() => clearInterval(load));
    await until(() => responded > 0, "a reply");
    expect(responded).toBeGreaterThan(0);
  });

  test("the next call succeeds", async () => {
    const server = await silentAfterShortCall();
    const { stub } = connectKv(server.port);
    await expect(stub.Get({}, { timeoutMs: 50 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    await stub.Get({});
  });
});

describe("a provider announces its protocol version to a new v2 client", () => {
  const ping = hex("00023004");

  test("with a ping, when the first call does not complete immediately", async () => {
    const { port, release } = await withSlowCalls();
    const client = await rawClient(port);
    client.send(getFrame(1, { Key: bytes("slow") }));
    expect(await client.receive(1)).toEqual(ping);
    client.send(getFrame(2, { Key: bytes("slow") }));
    await settled();
    expect(client.received).toEqual(ping);
    release();
    await until(() => client.receivedBytes > ping.length, "the replies");
    expect(client.received.indexOf(ping, 1)).toBe(-1);
  });

  test("with the reply, when the first call completes immediately", async () => {
    const { port } = await withSlowCalls();
    const client = await rawClient(port);
    client.send(getFrame(1, { Key: bytes("quick") }));
    await client.receive(1);
    await settled();
    expect(client.received.includes(ping)).toBe(false);
  });
});
