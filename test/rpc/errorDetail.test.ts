import { expect, test } from "vitest";
import { RpcHeaderCodec } from "../../proto/index.js";
import { detail, findDetail, RpcError, RpcStatus, type ErrorDetail } from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { GetArgsCodec, GetReplyCodec } from "../support/kvServerRpc.js";
import { collect, get, startFeed, texts, watch } from "./streamSupport.js";
import { text } from "./support.js";

const full = (details: readonly ErrorDetail[], status: RpcStatus = RpcStatus.FAILED_PRECONDITION) =>
  new RpcError(status, "sold out", { details });
const key = (value: string): ErrorDetail => detail(GetArgsCodec, { Key: bytes(value) });
const keyIn = (error: unknown): string | undefined => {
  const found = findDetail(error, GetArgsCodec);
  return found === null ? undefined : text(found.Key);
};

test("findDetail finds a detail by the full name of its codec", () => {
  expect(key("k")).toEqual({
    type: "raftKVRpcProctoc.GetArgs",
    value: Buffer.from("0a016b", "hex"),
  });
  const error = full([key("first"), detail(GetReplyCodec, { Value: bytes("v") }), key("second")]);
  expect(keyIn(error)).toBe("first");
  expect(text(findDetail(error, GetReplyCodec)!.Value)).toBe("v");
  expect(findDetail(error, RpcHeaderCodec)).toBeNull();
  for (const other of [new Error("none"), "text", undefined, full([])]) {
    expect(keyIn(other)).toBeUndefined();
  }
});

test("a detail that can't be encoded or decoded fails with INVALID_ARGUMENT", () => {
  expect(() => detail(RpcHeaderCodec, { args_size: 1.5 })).toThrow(
    expect.objectContaining({ code: "INVALID_ARGUMENT" }),
  );
  const broken = full([{ type: GetArgsCodec.fullName, value: bytes("\xff") }]);
  expect(() => keyIn(broken)).toThrow(expect.objectContaining({ code: "INVALID_ARGUMENT" }));
});

test("details are sent whether the handler throws or calls setFailed", async () => {
  const { feed, errors, channel } = await startFeed();
  feed.get = () => {
    throw full([key("thrown")]);
  };
  const thrown: unknown = await get(channel, "k").catch((error: unknown) => error);
  expect(thrown).toMatchObject({ code: "FAILED_PRECONDITION", message: "sold out" });
  expect(keyIn(thrown)).toBe("thrown");
  feed.get = (_request, controller) => {
    controller.setFailed("no", RpcStatus.ABORTED, undefined, [key("set")]);
    return {};
  };
  expect(keyIn(await get(channel, "k").catch((error: unknown) => error))).toBe("set");
  feed.watch = async function* () {
    yield* texts("one");
    throw full([key("streamed")]);
  };
  const { values, error } = await collect(watch(channel));
  expect(values).toEqual(["one"]);
  expect(keyIn(error)).toBe("streamed");
  expect(errors).toEqual([]);
});

test("details of a failed call do not leak into the next call", async () => {
  const { feed, channel } = await startFeed();
  feed.get = () => {
    throw full([key("k")]);
  };
  await expect(get(channel, "k")).rejects.toThrow("sold out");
  feed.get = () => {
    throw new RpcError(RpcStatus.NOT_FOUND, "gone");
  };
  await expect(get(channel, "k")).rejects.toMatchObject({ details: [] });
});

test("details that exceed the header limit are dropped; status and text are still sent", async () => {
  const { feed, channel } = await startFeed({ maxHeaderBytes: 1_000 });
  feed.get = () => {
    throw full([key("x".repeat(2_000))]);
  };
  await expect(get(channel, "k")).rejects.toMatchObject({
    code: "FAILED_PRECONDITION",
    message: "sold out",
    details: [],
  });
});
