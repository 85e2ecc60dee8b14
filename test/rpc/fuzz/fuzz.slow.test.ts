import { expect, test } from "vitest";
import { RpcHeaderCodec, type RpcHeader } from "../../../proto/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { closeLater } from "../../support/cleanup.js";
import { getSampleSize } from "../../support/thorough.js";
import { frame, kvFrame, replyFrame } from "../wireFrames.js";
import { readCorpus } from "./corpus.js";
import { findFault, predict, isSatisfied } from "./expectation.js";
import { mutate } from "./mutate.js";
import { fuzzProvider, inputPrng } from "./providerFuzz.js";
import { limits, LocalTarget } from "./target.js";
import { readStream } from "./wireModel.js";

const getArgs = new ByteWriter().byte(0x0a).bytes(Buffer.from("key")).finish();
const getReply = new ByteWriter()
  .byte(0x0a)
  .bytes(Buffer.from("OK"))
  .byte(0x12)
  .bytes(Buffer.from("key"))
  .finish();

function get(header: RpcHeader.$Properties): Buffer {
  const names = { service_name: Buffer.from("kvServerRpc"), method_name: Buffer.from("Get") };
  return frame({ ...names, ...header }, getArgs);
}

test("a provider handles thousands of mutated streams as predicted", async () => {
  const target = await LocalTarget.start();
  closeLater(() => target.stop());
  const end = getSampleSize(3_000);
  const report = await fuzzProvider(target, { seed: 1, first: 0, end });
  expect(report.inputs).toBe(end);
  for (const count of Object.values(report.endings)) expect(count).toBeGreaterThan(end / 30);
  expect(report.mutations.size).toBe(13);
});

test("the same seed and index give the same input", () => {
  const { requests } = readCorpus();
  const make = (index: number) => mutate(requests, inputPrng(5, index));
  expect(make(17)).toEqual(make(17));
  expect(make(17)).not.toEqual(make(18));
});

test("the recorded streams are complete and cover every kind of frame", () => {
  const streams = readCorpus().requests.map((frames) => Buffer.concat(frames));
  const all = streams.flatMap((stream) => {
    const { frames, end } = readStream(stream, {
      maxHeaderBytes: 16_384,
      maxRequestBytes: 1 << 20,
    });
    expect(end).toBe("whole");
    return frames;
  });
  const flags = new Set(all.map((one) => one.flags));
  expect([...flags].sort((a, b) => a - b)).toEqual([0, 1, 2, 4, 8, 16, 32, 64]);
  expect(new Set(all.map(({ callId }) => callId === 0))).toEqual(new Set([true, false]));
  const header = RpcHeaderCodec.decode(streams[0]!.subarray(1, 1 + streams[0]![0]!));
  expect(header.call_id).toBeGreaterThan(0);
});

test.each<[string, Buffer, Buffer, string]>([
  ["the correct reply", get({ call_id: 7 }), replyFrame({ call_id: 7 }, getReply), "nothing"],
  [
    "a duplicate reply",
    get({ call_id: 7 }),
    Buffer.concat([replyFrame({ call_id: 7 }, getReply), replyFrame({ call_id: 7 }, getReply)]),
    "2 replies",
  ],
  [
    "the reply to another call",
    get({ call_id: 7 }),
    replyFrame({ call_id: 7 }, Buffer.from("x")),
    "ended with status 0",
  ],
  [
    "a reply to a call that was never made",
    get({ call_id: 7 }),
    replyFrame({ call_id: 8 }),
    "replies to call 8",
  ],
  [
    "a wrong status",
    get({ call_id: 7 }),
    replyFrame({ call_id: 7, status: 13 }),
    "ended with status 13",
  ],
  [
    "a reply to a one-way call",
    get({ call_id: 7, flags: 2 }),
    replyFrame({ call_id: 7 }),
    "at most 0",
  ],
  [
    "a stream message for a unary call",
    get({ call_id: 7 }),
    replyFrame({ call_id: 7, flags: 1 }),
    "unexpected message",
  ],
  ["a v1 reply to a v2 call", get({ call_id: 7 }), getReply, "can't be parsed"],
  ["a wrong v1 reply", kvFrame("Get", 0, getArgs), Buffer.from("x"), "v1 replies"],
  ["the correct v1 reply", kvFrame("Get", 0, getArgs), getReply, "nothing"],
])("findFault classifies %s", (_name, requests, replies, fault) => {
  const found = findFault(predict(requests, limits), replies);
  expect(found ?? "nothing").toContain(fault);
});

test("isSatisfied waits for each expected reply, and for an expected disconnect", () => {
  const two = predict(Buffer.concat([get({ call_id: 7 }), get({ call_id: 8 })]), limits);
  const reply = replyFrame({ call_id: 7 }, getReply);
  expect(isSatisfied(two, reply, false)).toBe(false);
  expect(
    isSatisfied(two, Buffer.concat([reply, replyFrame({ call_id: 8 }, getReply)]), false),
  ).toBe(true);
  const garbage = predict(Buffer.concat([get({ call_id: 7 }), Buffer.alloc(10, 0xff)]), limits);
  expect(isSatisfied(garbage, reply, false)).toBe(false);
  expect(isSatisfied(garbage, reply, true)).toBe(true);
});
