import { describe, expect, test } from "vitest";
import { pingFlag, pongFlag, replyPingFlag } from "../../../rpc/frames/framing.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { connectKv, hold, openChannel, rawClient, startProvider, until } from "../support.js";
import { frame, kvFrame, readRequests, replyFrame, scriptedServer } from "../wireFrames.js";

const impatient = { keepaliveMs: 40, keepaliveTimeoutMs: 40 };
const putAppend = kvFrame("PutAppend", 1);
const serverPing = replyFrame({ flags: replyPingFlag });

function countOf(haystack: Buffer, needle: Buffer): number {
  let count = 0;
  for (let at = haystack.indexOf(needle); at >= 0; at = haystack.indexOf(needle, at + 1)) count++;
  return count;
}

describe("a channel", () => {
  test("fails pending calls when the server stops responding", async () => {
    const server = await scriptedServer((connection, header, n) => {
      if (n === 0) connection.send(replyFrame({ call_id: header.call_id }));
    });
    const { stub } = connectKv(server.port, impatient);
    await stub.Get({});
    await expect(stub.Get({})).rejects.toMatchObject({
      code: "UNAVAILABLE",
      message: expect.stringMatching(
        /sent nothing for \d+ ms and did not respond to a ping/,
      ) as string,
    });
  });

  test("keeps the connection while the server responds to pings, however long a call takes", async () => {
    let pings = 0;
    const server = await scriptedServer((connection, header, n) => {
      if (header.flags === pingFlag) {
        connection.send(replyFrame({ call_id: header.call_id }));
        if (++pings === 4) connection.send(replyFrame({ call_id: 2 ** 10 + 1 }));
      } else if (n === 0) connection.send(replyFrame({ call_id: header.call_id }));
    });
    const { stub } = connectKv(server.port, impatient);
    await stub.Get({});
    const slow = stub.Get({});
    const outcome = Promise.race([slow, until(() => pings >= 6, "six pings").then(() => "kept")]);
    expect(await outcome).toBe("kept");
    expect(server.connections).toHaveLength(1);
    slow.catch(() => undefined);
  });

  test("responds to the server's ping", async () => {
    const server = await scriptedServer((connection, header, n) => {
      if (n === 0) connection.send(replyFrame({ call_id: header.call_id }));
      if (n === 0) connection.send(serverPing);
    });
    await new kvServerRpc_Stub(openChannel(server.port)).Get({});
    const [connection] = server.connections;
    await until(() => readRequests(connection!.received).length >= 2, "a pong");
    expect(readRequests(connection!.received)[1]).toMatchObject({ call_id: 0, flags: pongFlag });
  });

  test("never pings a protocol v1 server", async () => {
    const server = await scriptedServer((connection, _header, n) => {
      if (n === 0) connection.send(Buffer.from([0x0a, 2, 0x4f, 0x4b]));
    });
    const { stub } = connectKv(server.port, impatient);
    await stub.Get({});
    await expect(stub.Get({}, { timeoutMs: 400 })).rejects.toMatchObject({
      code: "DEADLINE_EXCEEDED",
    });
    const flags = readRequests(server.connections[0]!.received).map((header) => header.flags);
    expect(flags).toEqual([0, 0]);
  });
});

describe("a provider", () => {
  test("disconnects a client that does not respond to its ping", async () => {
    const { port, provider } = await startProvider(impatient);
    const client = await rawClient(port);
    client.send(putAppend);
    await client.ended();
    await until(() => provider.connections === 0, "the connection is closed");
    expect(countOf(client.received, serverPing)).toBe(1);
  });

  test("keeps the connection of a client that responds to pings", async () => {
    const { port, provider } = await startProvider(impatient);
    const client = await rawClient(port);
    let responded = 0;
    client.socket.on("data", () => {
      for (const pings = countOf(client.received, serverPing); responded < pings; responded++)
        client.send(frame({ flags: pongFlag }));
    });
    client.send(putAppend);
    await until(() => responded >= 5, "five pings");
    expect(client.ending).toBe("open");
    expect(provider.connections).toBe(1);
  });

  test("does not time out a client while it has paused reading from it", async () => {
    const { service, provider, stub } = await startProvider({ ...impatient, maxCallsInFlight: 1 });
    await stub.PutAppend({});
    const held = hold(service, "get");
    const calls = Array.from({ length: 8 }, () => stub.Get({}));
    // The provider reads nothing meanwhile, not even pongs, for several times `keepaliveTimeoutMs`.
    await new Promise((resolve) => setTimeout(resolve, 400));
    expect(provider.connections).toBe(1);
    held.release();
    await Promise.all(calls);
  });
});
