import { once } from "node:events";
import { connect } from "node:net";
import { afterAll, beforeAll, beforeEach, describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { startTestCluster, type TestCluster } from "../../../embed/testing/index.js";
import { kvServerRpcMethods } from "../../../proto/index.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { openChannel, RawSocket } from "../../rpc/support.js";
import { encode } from "../../support/encoding.js";
import { waitTimeoutMs } from "../../support/eventually.js";
import { GetArgsCodec, GetReplyCodec, PutAppendArgsCodec } from "../../support/kvServerRpc.js";

/** Tests real nodes with an independent client that implements only protocol v1 (docs/reference/wire.md). */

function varint(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >>> 7)];
}

function field(number: number, bytes: Buffer): Buffer {
  return Buffer.concat([Buffer.from([(number << 3) | 2, ...varint(bytes.length)]), bytes]);
}

function frame(method: string, args: Buffer): Buffer {
  const header = Buffer.concat([
    field(1, Buffer.from("kvServerRpc")),
    field(2, Buffer.from(method)),
    Buffer.from([0x18, ...varint(args.length)]),
  ]);
  return Buffer.concat([Buffer.from(varint(header.length)), header, args]);
}

class V1Client extends RawSocket {
  #taken = 0;

  constructor(port: number) {
    super(connect({ host: "127.0.0.1", port }));
  }

  /** Waits for the next `length` bytes. */
  async take(length: number): Promise<Buffer> {
    const start = this.#taken;
    this.#taken += length;
    return (await this.receive(this.#taken)).subarray(start, this.#taken);
  }
}

const okReply = Buffer.from("0a024f4b", "hex");

let cluster: TestCluster;
let clerk: Clerk;
let leader: number;
let requestId = 0;

beforeAll(async () => {
  cluster = await startTestCluster({
    settings: {
      // This client can read longer replies than the C++ client.
      maxV1ReplyBytes: 2_097_152,
      // This client does not fail over, so avoid elections when a busy machine stalls the leader.
      minElectionTimeoutMs: 5_000,
      maxElectionTimeoutMs: 10_000,
    },
  });
  clerk = cluster.clerk();
});

beforeEach(async () => {
  leader = await cluster.leader();
});

afterAll(() => cluster.close());

function portOf(id: number): number {
  return cluster.nodes[id]!.port;
}

function putAppend(op: string, key: string, value: Buffer): Buffer {
  requestId++;
  const args = {
    Key: Buffer.from(key),
    Value: value,
    Op: Buffer.from(op),
    ClientId: Buffer.from("17146369151681692777"),
    RequestId: requestId,
  };
  return frame("PutAppend", encode(PutAppendArgsCodec, args));
}

function getFrame(key: string): Buffer {
  return frame("Get", encode(GetArgsCodec, { Key: Buffer.from(key), RequestId: ++requestId }));
}

function getReply(value: Buffer): Buffer {
  return encode(GetReplyCodec, { Err: Buffer.from("OK"), Value: value });
}

/**
 * Returns the OK reply of `node` or the leader. Like the C++ client, retries on the new leader if leadership changes, which can happen
 * on a busy machine while a large value is stored.
 */
async function sendRequest(request: Buffer, length: number, node?: number): Promise<Buffer> {
  for (;;) {
    const client = new V1Client(portOf(node ?? (await cluster.leader())));
    client.send(request);
    const begin = await client.take(okReply.length);
    if (begin.equals(okReply))
      return Buffer.concat([begin, await client.take(length - begin.length)]);
  }
}

const allBytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));

describe("a protocol v1 client", () => {
  it.each([
    ["no bytes", Buffer.alloc(0)],
    ["every byte value", allBytes],
    ["1 MiB", Buffer.alloc(1 << 20, allBytes)],
  ])("puts and gets a value of %s", async (name, value) => {
    await sendRequest(putAppend("Put", name, value), okReply.length);
    const reply = await sendRequest(getFrame(name), getReply(value).length);
    expect(value.equals(GetReplyCodec.decode(reply).Value)).toBe(true);
  });

  it("appends, with a request that arrives one byte at a time", async () => {
    const client = new V1Client(portOf(leader));
    await once(client.socket, "connect");
    for (const byte of putAppend("Append", "slow", Buffer.from("ab"))) {
      client.send(Buffer.from([byte]));
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect(await client.take(okReply.length)).toEqual(okReply);
    client.send(putAppend("Append", "slow", Buffer.from("cd")));
    await client.take(okReply.length);
    expect(await clerk.get("slow")).toBe("abcd");
  });

  it("gets both replies, in order, to two requests in one write", async () => {
    const client = new V1Client(portOf(leader));
    client.send(Buffer.concat([putAppend("Put", "two", Buffer.from("v")), getFrame("slow")]));
    expect(await client.take(okReply.length)).toEqual(okReply);
    const reply = await client.take(getReply(Buffer.from("abcd")).length);
    expect(Buffer.from(GetReplyCodec.decode(reply).Value).toString()).toBe("abcd");
  });

  it("is served by a follower", async () => {
    const follower = (leader + 1) % 3;
    await sendRequest(putAppend("Put", "x", Buffer.from("v")), okReply.length, follower);
    const expected = Buffer.from(getReply(Buffer.from("v")));
    expect(await sendRequest(getFrame("x"), expected.length, follower)).toEqual(expected);
  });
});

describe("a request over the limit", () => {
  it("is rejected with a status, and other calls on the connection succeed", async () => {
    const channel = openChannel(portOf(leader), { maxRequestBytes: 64 << 20 });
    const put = (bytes: number): Promise<MprpcController> => {
      const controller = new MprpcController({ timeoutMs: waitTimeoutMs });
      const request = {
        Key: Buffer.from("big"),
        Value: Buffer.alloc(bytes),
        Op: Buffer.from("Put"),
      };
      return new Promise((resolve) =>
        channel.callMethod(kvServerRpcMethods.PutAppend, controller, request, () =>
          resolve(controller),
        ),
      );
    };
    await put(1);
    const [small, large, other] = await Promise.all([put(10), put(5 << 20), put(20)]);
    expect(small.failed() || other.failed()).toBe(false);
    expect(large.error().code).toBe("RESOURCE_EXHAUSTED");
    expect(large.errorText()).toContain("maxRequestBytes");
  });

  it("is rejected by the Clerk before it is sent", async () => {
    await expect(clerk.put("big", Buffer.alloc(5 << 20))).rejects.toMatchObject({
      code: "TOO_LARGE",
      mayHaveHappened: false,
    });
  });
});
