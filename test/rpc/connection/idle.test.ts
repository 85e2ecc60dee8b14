import { expect, test } from "vitest";
import { noBytes } from "../../../lib/bytes.js";
import { goAwayFlag } from "../../../rpc/frames/framing.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { hold, openChannel, rawClient, startProvider, until } from "../support.js";
import { kvFrame, replyFrame } from "../wireFrames.js";

const putAppend = kvFrame("PutAppend", 1);

test("an idle channel closes its connection, and reconnects for the next call", async () => {
  const { port, provider } = await startProvider();
  const channel = openChannel(port, { idleTimeoutMs: 50 });
  const lost: Error[] = [];
  channel.onConnectionLost = (error) => lost.push(error);
  const stub = new kvServerRpc_Stub(channel);
  await stub.Get({});
  await until(() => channel.state === "idle", "idle");
  await until(() => provider.connections === 0, "the connection is closed");
  await stub.Get({});
  expect(channel.state).toBe("ready");
  expect(lost).toEqual([]);
});

test("a connection with a running call is not idle", async () => {
  const { port, service } = await startProvider({ clientIdleTimeoutMs: 40 });
  const held = hold(service, "get");
  const channel = openChannel(port, { idleTimeoutMs: 40 });
  const call = new kvServerRpc_Stub(channel).Get({});
  await new Promise((resolve) => setTimeout(resolve, 300));
  expect(channel.state).toBe("ready");
  held.release();
  await call;
});

test("a provider sends a goaway to an idle client, and closes the connection", async () => {
  const { port } = await startProvider({ clientIdleTimeoutMs: 50 });
  const client = await rawClient(port);
  client.send(putAppend);
  expect(await client.ended()).toBe("FIN");
  expect(client.received.includes(replyFrame({ flags: goAwayFlag }))).toBe(true);
});

test("a connection on which no request arrives is reset", async () => {
  const { port, provider } = await startProvider({ firstRequestTimeoutMs: 50 });
  const client = await rawClient(port);
  expect(await client.ended()).toBe("RST");
  await until(() => provider.connections === 0, "the connection is closed");
});

test("a connection on which the first request is still arriving is not idle", async () => {
  const { port } = await startProvider({ firstRequestTimeoutMs: 50 });
  const client = await rawClient(port);
  client.send(putAppend.subarray(0, 20));
  await new Promise((resolve) => setTimeout(resolve, 300));
  client.send(putAppend.subarray(20));
  await client.receive(1);
  expect(client.ending).toBe("open");
});

test("a protocol v1 client may stay idle, unless v1IdleTimeoutMs is set", async () => {
  const patient = await startProvider({ firstRequestTimeoutMs: 50, clientIdleTimeoutMs: 50 });
  const client = await rawClient(patient.port);
  client.send(kvFrame("PutAppend", 0, noBytes));
  await new Promise((resolve) => setTimeout(resolve, 300));
  expect(client.ending).toBe("open");
  const strict = await startProvider({ v1IdleTimeoutMs: 50 });
  const other = await rawClient(strict.port);
  other.send(kvFrame("PutAppend", 0, noBytes));
  expect(await other.ended()).toBe("RST");
});
