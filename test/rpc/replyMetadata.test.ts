import { describe, expect, test } from "vitest";
import { MprpcController, RpcError, RpcStatus } from "../../rpc/index.js";
import { openGrpcJsChannel } from "./grpc/peers.js";
import { startGrpc } from "./grpc/support.js";
import { collect, Feed, get, startFeed, texts, watch } from "./streamSupport.js";
import { deferred } from "./support.js";

/** Headers, trailers and status behave identically on every transport. */

async function startGrpcFeed() {
  const { service: feed, port } = await startGrpc({}, new Feed());
  return { feed, channel: openGrpcJsChannel(port) };
}

const transports = { mprpc: startFeed, gRPC: startGrpcFeed };

const received = ({ replyMetadata, trailingMetadata }: MprpcController) =>
  [replyMetadata, trailingMetadata].map((metadata) => metadata.get("k"));

function setBoth({ replyMetadata, trailingMetadata }: MprpcController): void {
  replyMetadata.set("k", "header");
  trailingMetadata.set("k", "trailer");
}

describe.each(Object.entries(transports))("over %s", (name, start) => {
  test.each(["succeeds", "fails"])(
    "headers and trailers stay apart when a unary call or an empty stream %s",
    async (outcome) => {
      const { feed, channel } = await start();
      const handle = (controller: MprpcController): void => {
        setBoth(controller);
        if (outcome === "fails") throw new RpcError(RpcStatus.ABORTED, "no");
      };
      feed.get = (_, controller) => (handle(controller), {});
      feed.watch = (_, controller) => (handle(controller), texts());
      const [unary, stream] = [new MprpcController(), new MprpcController()];
      await Promise.allSettled([get(channel, "", unary), collect(watch(channel, stream))]);
      for (const controller of [unary, stream]) {
        expect(controller.status).toBe(outcome === "fails" ? RpcStatus.ABORTED : RpcStatus.OK);
        expect(received(controller)).toEqual(["header", "trailer"]);
      }
    },
  );

  test("a client can wait for headers that are sent before any message", async () => {
    const { feed, channel } = await start();
    const gate = deferred();
    feed.get = async (_, controller) => {
      setBoth(controller);
      controller.sendReplyMetadata();
      controller.replyMetadata.set("k", "too late");
      controller.sendReplyMetadata();
      await gate.promise;
      return {};
    };
    feed.watch = async function* (_, controller) {
      controller.sendReplyMetadata();
      await gate.promise;
      yield {};
    };
    const controller = new MprpcController();
    const reply = get(channel, "", controller);
    const stream = watch(channel);
    expect((await controller.waitForReplyMetadata()).get("k")).toBe("header");
    expect((await stream.controller.waitForReplyMetadata()).has("k")).toBe(false);
    gate.resolve();
    await reply;
    expect(received(controller)).toEqual(["header", "trailer"]);
    expect(await collect(stream)).toEqual({ values: [""], error: null });
  });

  test("waiting for headers ends with the first message or with the call", async () => {
    const { feed, channel } = await start();
    feed.streamEndlessly(1000);
    const stream = watch(channel);
    await stream.controller.waitForReplyMetadata();
    await stream.return();
    const controller = new MprpcController({ timeoutMs: 0 });
    const headers = controller.waitForReplyMetadata();
    await expect(get(channel, "", controller)).rejects.toThrow(RpcError);
    expect((await headers).size).toBe(0);
    expect((await controller.waitForReplyMetadata()).size).toBe(0);
  });

  test("oversized metadata fails only its own call", async () => {
    const { feed, channel } = await start();
    const large = "x".repeat(70_000);
    for (const handle of [
      (controller: MprpcController) => controller.replyMetadata.set("k", large),
      (controller: MprpcController) => controller.trailingMetadata.set("k", large),
      (controller: MprpcController) => {
        controller.replyMetadata.set("k", large);
        controller.sendReplyMetadata();
      },
    ]) {
      feed.get = (_, controller) => (handle(controller), {});
      await expect(get(channel, "")).rejects.toMatchObject({
        code: "RESOURCE_EXHAUSTED",
        message: expect.stringContaining("maxHeaderBytes is 16384") as string,
      });
    }
    expect((await collect(watch(channel))).error).toBeNull();
  });

  // Over gRPC, an error has half as much space.
  const [largeBytes, maxTextLength] = name === "gRPC" ? [4500, 650] : [9000, 1024];

  test.each([
    ["its message is truncated", "😀".repeat(9000), 10, 10, { details: 1, trailer: true }],
    ["its details are dropped", "no", 20_000, 10, { details: 0, trailer: true }],
    ["its metadata is dropped", "no", largeBytes, largeBytes, { details: 1, trailer: false }],
  ])("an oversized error keeps its code, and %s", async (_, text, detail, value, expected) => {
    const { feed, channel } = await start();
    feed.get = (_request, controller) => {
      controller.trailingMetadata.set("k", "x".repeat(value));
      const details = [{ type: "a.B", value: new Uint8Array(detail) }];
      throw new RpcError(RpcStatus.NOT_FOUND, text, { details });
    };
    const controller = new MprpcController();
    await expect(get(channel, "", controller)).rejects.toMatchObject({
      code: "NOT_FOUND",
      message: text.slice(0, maxTextLength),
    });
    const trailer = controller.trailingMetadata.has("k");
    expect({ details: controller.details.length, trailer }).toEqual(expected);
  });
});
