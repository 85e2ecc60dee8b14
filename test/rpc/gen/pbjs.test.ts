import { promisify } from "node:util";
import fc from "fast-check";
import pbjs from "protobufjs-cli/pbjs.js";
import { beforeAll, expect, test } from "vitest";
import { getSampleSize } from "../../support/thorough.js";
import { Protos } from "./support.js";

/** Compares the generated codecs with those of pbjs, on arbitrary and malformed input. */

interface MessageClass {
  decode(bytes: Uint8Array): object;
  encode(message: object): { finish(): Uint8Array };
}

const protos = new Protos("gen-pbjs");
const files = {
  "two.proto": `syntax = "proto2";
    enum Closed { ZERO = 0; TWO = 2; }
    message Two {
      optional int32 number = 1 [default = 7]; optional Closed closed = 2; repeated Closed list = 3;
      map<sint32, Closed> map = 4; optional group Group = 5 { required bool flag = 1; }
      repeated Two nested = 6; oneof pick { Closed choice = 7; Two other = 8; }
      extensions 9 to 10;
    }
    extend Two { optional sint32 extra = 9; }`,
  "three.proto": `syntax = "proto3";
    message Three {
      uint32 number = 1; string text = 2; repeated sint32 list = 3; map<string, Three> map = 4;
      Three nested = 5; optional bool maybe = 6; oneof pick { bytes raw = 7; Three other = 8; }
      float real = 9;
    }`,
};

beforeAll(async () => {
  protos.write(files);
  const paths = Object.keys(files).map((name) => protos.path(name));
  // pbjs discards unknown fields.
  await protos.generate("ours", "--discard-unknown", ...paths);
  const options = "--target static-module --wrap esm --keep-case --no-convert --no-verify";
  const output = await promisify(pbjs.main)([...options.split(" "), ...paths]);
  protos.write({ "theirs/messages.js": output! });
});

const { message } = fc.letrec<{ message: number[]; field: number[] }>((tie) => {
  const id = fc.integer({ min: 1, max: 10 });
  const byte = fc.constantFrom(0, 1, 2, 3, 128);
  return {
    message: fc.array(tie("field"), { maxLength: 4 }).map((fields) => fields.flat()),
    field: fc.oneof(
      { maxDepth: 3 },
      fc.tuple(id, fc.nat(3)).map(([n, value]) => [n * 8, value]),
      fc.tuple(id, byte).map(([n, value]) => [n * 8 + 5, 0, 0, 0, value]),
      fc.tuple(id, tie("message")).map(([n, body]) => [n * 8 + 2, body.length, ...body]),
      fc.tuple(id, tie("message")).map(([n, body]) => [n * 8 + 3, ...body, n * 8 + 4]),
    ),
  };
});

function transcode(type: MessageClass, bytes: Buffer): unknown {
  let decoded: object;
  try {
    decoded = type.decode(bytes);
  } catch {
    return "rejected";
  }
  return [Object.keys(decoded).toSorted(), Buffer.from(type.encode(decoded).finish())];
}

test.each(["Two", "Three"])("%s is decoded and encoded as by pbjs", async (name) => {
  const ours = (await protos.import("ours", "messages"))[name] as MessageClass;
  const theirs = (await protos.import("theirs", "messages"))[name] as MessageClass;
  fc.assert(
    fc.property(message, fc.constantFrom(0, 0, 0, 1, 2), (content, dropped) => {
      const bytes = Buffer.from(content.slice(0, content.length - dropped));
      expect(transcode(ours, bytes)).toEqual(transcode(theirs, bytes));
    }),
    { numRuns: getSampleSize(1000) },
  );
});
