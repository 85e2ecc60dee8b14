import { once } from "node:events";
import { connect, type IncomingHttpHeaders } from "node:http2";
import { describe, expect, test } from "vitest";
import { KiB } from "../../../lib/bytes.js";
import { RpcError, RpcStatus, type MprpcController } from "../../../rpc/index.js";
import { unauthenticatedLimits } from "../../../rpc/server/admission.js";
import { Feed, getMethod, texts } from "../streamSupport.js";
import { closeLater } from "../support.js";
import { decodeDetails, framed, postTo, startGrpc } from "./support.js";

/** gRPC's C core announces a header limit of 16 KiB, but rejects a header block above 8 KiB at random. */

const softLimitBytes = 8 * KiB;
const { INVALID_ARGUMENT, OK, RESOURCE_EXHAUSTED, UNAUTHENTICATED } = RpcStatus;

const createDetails = (count: number, bytes: number) =>
  Array.from({ length: count }, (_, i) => ({ type: "a.B", value: Buffer.alloc(bytes, i) }));

/** Counts as the C core does: each name and value as sent, plus 32 bytes. */
function measure(block: IncomingHttpHeaders): number {
  const fields = Object.entries(block);
  return fields.reduce((sum, [name, value]) => sum + name.length + String(value).length + 32, 0);
}

function openSession(port: number) {
  const session = connect(`http://127.0.0.1:${port}`, {
    settings: { maxHeaderListSize: 16 * KiB },
  });
  closeLater(() => session.destroy());
  session.on("error", () => {});
  const open = (path: string, sent = {}) =>
    session.request({ ...postTo(path), ...sent }).on("error", () => {});

  async function call(path: string, sent = {}) {
    const blocks: IncomingHttpHeaders[] = [];
    const stream = open(path, sent).end(framed(Buffer.alloc(0)));
    stream.on("response", (block) => blocks.push(block));
    stream.on("trailers", (block) => blocks.push(block));
    await once(stream.resume(), "end");
    const last = blocks.at(-1)!;
    return {
      status: Number(last["grpc-status"]),
      details: decodeDetails(Buffer.from(String(last["grpc-status-details-bin"] ?? ""), "base64")),
      largestBlockBytes: Math.max(...blocks.map(measure)),
    };
  }
  return { open, call };
}

const toPath = (name: string): string => `/${new Feed().descriptor.fullName}/${name}`;

describe.each([getMethod.name, "Watch"])("%s", (name) => {
  /** Runs `handle` in the unary method, or at the start of the streaming one. */
  async function callWith(handle: (controller: MprpcController) => void, sent = {}) {
    const { service, port, errors } = await startGrpc({}, new Feed());
    service.get = (_request, controller) => (handle(controller), {});
    service.watch = (_request, controller) => (handle(controller), texts());
    return { ...(await openSession(port).call(toPath(name), sent)), errors };
  }

  test("an error keeps the leading details that fit in 8 KiB, and onError is told", async () => {
    const details = createDetails(50, 150);
    const reply = await callWith(() => {
      throw new RpcError(INVALID_ARGUMENT, "invalid", { details });
    });
    expect(reply.status).toBe(INVALID_ARGUMENT);
    expect(reply.largestBlockBytes).toBeLessThanOrEqual(softLimitBytes);
    expect(reply.largestBlockBytes).toBeGreaterThan(7 * KiB);
    expect(reply.details).toEqual(details.slice(0, reply.details.length));
    expect(reply.errors.map(String)).toEqual([expect.stringContaining("limited to 8192 bytes")]);
  });

  test.each([
    ["a percent-encoded message", " 界".repeat(512), 0, 0],
    ["reply metadata", "invalid", 8_000, 0],
    ["trailing metadata", "invalid", 0, 8_000],
    ["a message and metadata", "界".repeat(1_024), 7_700, 3_000],
  ])("an error with %s fits in 8 KiB", async (_what, text, headerBytes, trailerBytes) => {
    const handle = ({ replyMetadata, trailingMetadata }: MprpcController): never => {
      if (headerBytes > 0) replyMetadata.set("k", "x".repeat(headerBytes));
      if (trailerBytes > 0) trailingMetadata.set("k", "x".repeat(trailerBytes));
      throw new RpcError(INVALID_ARGUMENT, text, { details: createDetails(100, 10) });
    };
    const reply = await callWith(handle, { "grpc-encoding": "gzip" });
    expect(reply.status).toBe(INVALID_ARGUMENT);
    expect(reply.largestBlockBytes).toBeLessThanOrEqual(softLimitBytes);
  });

  test("a call that fails because of its trailers fits in 8 KiB", async () => {
    const reply = await callWith(({ replyMetadata, trailingMetadata }) => {
      replyMetadata.set("k", "x".repeat(10 * KiB));
      trailingMetadata.set("k", "x".repeat(20 * KiB));
    });
    expect(reply.status).toBe(RESOURCE_EXHAUSTED);
    expect(reply.largestBlockBytes).toBeLessThanOrEqual(softLimitBytes);
  });

  test("a successful call may use all of the client's limit", async () => {
    const reply = await callWith(({ trailingMetadata }) =>
      trailingMetadata.set("k", "x".repeat(10 * KiB)),
    );
    expect(reply.status).toBe(OK);
    expect(reply.largestBlockBytes).toBeGreaterThan(10 * KiB);
  });
});

test("an error that rejects a request before it becomes a call fits in 8 KiB", async () => {
  const { port } = await startGrpc(
    {
      classifyCaller: () =>
        new RpcError(UNAUTHENTICATED, "log in", { details: createDetails(50, 150) }),
    },
    new Feed(),
  );
  const { open, call } = openSession(port);
  const path = toPath(getMethod.name);
  const { maxCalls, maxStreams } = unauthenticatedLimits;
  for (let i = 0; i < maxCalls + maxStreams; i++) open(path);
  const reply = await call(path);
  expect(reply.status).toBe(UNAUTHENTICATED);
  expect(reply.largestBlockBytes).toBeLessThanOrEqual(softLimitBytes);
});
