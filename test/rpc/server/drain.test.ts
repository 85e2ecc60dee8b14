import { describe, expect, test } from "vitest";
import { goAwayFlag, rejectedFlag } from "../../../rpc/frames/framing.js";
import { MprpcController, RpcStatus } from "../../../rpc/index.js";
import { bytes } from "../../support/bytes.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { connectKv, hold, openChannel, settled, startProvider, text, until } from "../support.js";
import { replyFrame, scriptedServer } from "../wireFrames.js";

const goAway = replyFrame({ flags: goAwayFlag });

function rejection(callId: number): Buffer {
  return replyFrame({
    call_id: callId,
    status: RpcStatus.UNAVAILABLE,
    error_text: "the server is shutting down",
    flags: rejectedFlag,
  });
}

describe("a channel that receives a goaway", () => {
  test("sends new calls over a new connection, and still receives the replies to earlier calls", async () => {
    let finish: (() => void) | null = null;
    const server = await scriptedServer((connection, { call_id }, n) => {
      const reply = (): void => connection.send(replyFrame({ call_id }));
      if (n === 1 && server.connections.length === 1) {
        finish = reply;
        connection.send(goAway);
      } else reply();
    });
    const channel = openChannel(server.port);
    const lost: Error[] = [];
    channel.onConnectionLost = (error) => lost.push(error);
    const stub = new kvServerRpc_Stub(channel);
    await stub.Get({});
    const old = stub.Get({});
    await until(() => lost.length === 1, "the channel has received the goaway");
    await stub.Get({});
    expect(server.connections).toHaveLength(2);
    expect(server.connections[0]!.ending).toBe("open");
    finish!();
    await old;
    expect(await server.connections[0]!.ended()).toBe("FIN");
    expect(lost[0]!.message).toContain("is draining this connection");
  });

  test("retries a rejected call on the next connection", async () => {
    const server = await scriptedServer((connection, { call_id }, n) => {
      if (n === 1 && server.connections.length === 1) {
        connection.send(Buffer.concat([goAway, rejection(call_id)]));
      } else connection.send(replyFrame({ call_id }));
    });
    const { stub } = connectKv(server.port);
    await stub.Get({});
    await stub.Get({});
    expect(server.connections).toHaveLength(2);
  });

  test("retries a rejected call only once, then fails it with notSent", async () => {
    const server = await scriptedServer((connection, { call_id }, n) => {
      if (n === 0 && server.connections.length === 1) connection.send(replyFrame({ call_id }));
      else connection.send(Buffer.concat([goAway, rejection(call_id)]));
    });
    const { stub } = connectKv(server.port);
    await stub.Get({});
    const controller = new MprpcController();
    await expect(stub.Get({}, controller)).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringContaining("shutting down") as string,
    });
    expect(controller.notSent).toBe(true);
    expect(server.connections).toHaveLength(2);
  });
});

describe("RpcProvider.close", () => {
  test("completes every call that was sent before the client received the goaway", async () => {
    const { provider, service, channel, stub } = await startProvider();
    await stub.Get({});
    const { controllers, release } = hold(service, "get");
    const calls = ["a", "b", "c"].map((key) => stub.Get({ Key: bytes(key) }));
    await until(() => controllers.length === 3, "three calls run");
    const closed = provider.close(10_000);
    await until(() => channel.state !== "ready", "the channel has received the goaway");
    release();
    const replies = await Promise.all(calls);
    expect(replies.map(({ Value }) => text(Value))).toEqual(["a", "b", "c"]);
    await closed;
  });
});

test("a provider rejects calls over maxTotalCallsInFlight, and the client knows that they did not run", async () => {
  const { port, service } = await startProvider({ maxTotalCallsInFlight: 2 });
  const { controllers, release } = hold(service, "get");
  const stubs = [1, 2, 3].map(() => new kvServerRpc_Stub(openChannel(port)));
  for (const stub of stubs) await stub.PutAppend({});
  const calls = stubs.slice(0, 2).map((stub) => stub.Get({}));
  await until(() => controllers.length === 2, "two calls run");
  const controller = new MprpcController();
  await expect(stubs[2]!.Get({}, controller)).rejects.toMatchObject({
    code: "RESOURCE_EXHAUSTED",
    message: "server overloaded: 2 calls in flight (maxTotalCallsInFlight)",
  });
  expect(controller.notSent).toBe(true);
  release();
  await Promise.all(calls);
  await settled();
  await stubs[2]!.Get({});
  expect(controllers).toHaveLength(3);
});
