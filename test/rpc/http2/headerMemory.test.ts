import { expect, test } from "vitest";
import { KiB } from "../../../lib/bytes.js";
import { RpcError, RpcStatus, type CallerClassifier } from "../../../rpc/index.js";
import { rpcLimits } from "../../../rpc/options.js";
import { unauthenticatedLimits } from "../../../rpc/server/admission.js";
import { framed, postTo, startGrpc } from "../grpc/support.js";
import { until } from "../support.js";
import { decoded, flag, frame, FrameClient, noContent, post, type } from "./support.js";

const classifyCaller: CallerClassifier = ({ metadata }) =>
  metadata.has("token") ? null : new RpcError(RpcStatus.UNAUTHENTICATED, "log in");

const longTimeouts = {
  frameTimeoutMs: 600_000,
  firstRequestTimeoutMs: 600_000,
  keepaliveMs: 600_000,
};

/** Encodes an HPACK literal, whose name and value must be shorter than 127 bytes. */
const literal = (name: string, value: string): Buffer =>
  Buffer.from([0, name.length, ...Buffer.from(name), value.length, ...Buffer.from(value)]);

const fields = { ":scheme": "http", ...postTo("/raftKVRpcProctoc.kvServerRpc/Get"), token: "1" };
/** The request fits in the 16 KiB that a connection may hold when its pool is full, but the buffer of the block does not. */
const largeBlock = Buffer.concat([
  ...Object.entries(fields).map(([name, value]) => literal(name, value)),
  ...Array.from({ length: 66 }, (_, n) => literal(`x${n}`, "a".repeat(120))),
]);
const oversizedStart = [type.headers, type.continuation, type.continuation].map((kind) =>
  frame(kind, 0, 1, Buffer.alloc(16 * KiB)),
);

/** Completes the call on stream 1, and returns its trailers. */
async function finishCall(client: FrameClient) {
  client.send(
    frame(type.continuation, flag.endHeaders, 1, noContent),
    frame(type.data, flag.end, 1, framed(noContent)),
  );
  await client.responded(1);
  return decoded(client.of(1).findLast((each) => each.type === type.headers)!);
}

test("an incomplete header block is charged without the rest of its chunk, until its connection closes", async () => {
  const { port, provider } = await startGrpc();
  const pool = provider.shared.limits.clients;
  const client = await FrameClient.connect(port);
  client.send(
    frame(99, 0, 0, Buffer.alloc(16 * KiB)),
    frame(type.headers, 0, 1, post),
    frame(type.continuation, 0, 1, noContent).subarray(0, -1),
  );
  await until(() => pool.queued > 0, "the charge");
  expect(pool.queued).toBeLessThan(KiB);
  client.raw.socket.destroy();
  await until(() => pool.queued === 0, "the release");
});

test.each([
  ["unauthenticated", { classifyCaller }, unauthenticatedLimits.maxTotalBytes - 64 * KiB],
  ["clients", {}, rpcLimits.maxQueuedRequestBytes],
] as const)(
  "when the pool '%s' is full, an oversized header block closes its connection, and a large valid one is served",
  async (name, options, usedBytes) => {
    const { port, provider } = await startGrpc({ ...options, ...longTimeouts });
    const { limits } = provider.shared;
    limits[name].queued += usedBytes;
    const client = await FrameClient.connect(port);
    client.send(frame(type.headers, 0, 1, largeBlock));
    await until(() => limits[name].queued > usedBytes, "the charge");

    const attacker = await FrameClient.connect(port);
    attacker.send(...oversizedStart);
    await attacker.raw.ended();

    expect(await finishCall(client)).toEqual(["grpc-status", "0"]);
    limits[name].queued -= usedBytes;
    const pools = [limits.clients, limits.unauthenticated, limits.abandoned];
    await until(() => pools.every((pool) => pool.costBytes === 0), "the release");
  },
);
