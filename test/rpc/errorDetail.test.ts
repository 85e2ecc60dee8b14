import { expect, test } from "vitest";
import { RpcHeaderCodec } from "../../proto/index.js";
import {
  detail,
  findDetail,
  MprpcController,
  RpcError,
  RpcStatus,
  type ErrorDetail,
  type RpcErrorOptions,
} from "../../rpc/index.js";
import { bytes } from "../support/bytes.js";
import { GetArgsCodec, GetReplyCodec } from "../support/kvServerRpc.js";
import { rejectionOf } from "../support/rejection.js";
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

async function receive(options: RpcErrorOptions, trailer = "") {
  const { feed, errors, channel } = await startFeed();
  feed.get = (_request, controller) => {
    controller.trailingMetadata.set("k", trailer);
    throw new RpcError(RpcStatus.INVALID_ARGUMENT, "invalid", options);
  };
  const controller = new MprpcController();
  const error = await rejectionOf<RpcError>(get(channel, "k", controller));
  expect(error).toMatchObject({ code: "INVALID_ARGUMENT", message: "invalid" });
  return { error, errors, hasTrailer: controller.trailingMetadata.has("k") };
}

test("the values of a context arrive as their text or JSON", async () => {
  const circular = Object.create(null);
  circular.self = circular;
  const { error, errors } = await receive({
    reason: 1001 as never,
    context: {
      text: "tea",
      left: 3,
      ratio: NaN,
      isFinal: false,
      id: 2n ** 64n,
      until: new Date(0),
      none: null,
      absent: undefined,
      list: [1, "ü", { id: 7n }],
      failure: Object.assign(new Error("no route"), { password: "secret" }),
      circular,
    },
  });
  expect(error.reason).toBe("1001");
  expect(error.context).toEqual({
    text: "tea",
    left: "3",
    ratio: "NaN",
    isFinal: "false",
    id: "18446744073709551616",
    until: "1970-01-01T00:00:00.000Z",
    none: "null",
    list: '[1,"ü",{"id":"7"}]',
    failure: "no route",
    circular: "[object Object]",
  });
  expect(errors).toEqual([]);
});

test("a context arrives without a reason, and a null one is empty", async () => {
  const { error } = await receive({ context: { left: "3" } });
  expect([error.reason, error.context]).toEqual([undefined, { left: "3" }]);
  expect((await receive({ reason: "r", context: null as never })).error.context).toEqual({});
});

test.each([
  [200, 10],
  [100, 1_000],
])("of %i details of %i bytes, the leading ones arrive, and onError is told", async (n, size) => {
  const details = Array.from({ length: n }, (_, i) => key(`${i}`.padEnd(size)));
  const { error, errors, hasTrailer } = await receive(
    { reason: "invalid", details },
    "x".repeat(3_000),
  );
  const kept = error.details.slice(1);
  expect(error.reason).toBe("invalid");
  expect(kept.length).toBeGreaterThan(5);
  expect(kept).toEqual(details.slice(0, kept.length));
  expect(hasTrailer).toBe(true);
  expect(errors).toHaveLength(1);
  expect(String(errors[0])).toContain(`without ${n - kept.length} of its ${n + 1} details`);
});

test("a reason survives an oversized context, and onError is told", async () => {
  const { error, errors } = await receive({ reason: "r", context: { rows: "x".repeat(70_000) } });
  expect([error.reason, error.context]).toEqual(["r", {}]);
  expect(String(errors[0])).toContain("without its context");
});

test("onError is told of the dropped metadata of a failed call", async () => {
  const { errors, hasTrailer } = await receive({}, "x".repeat(70_000));
  expect(hasTrailer).toBe(false);
  expect(String(errors[0])).toContain("without its trailing metadata");
});
