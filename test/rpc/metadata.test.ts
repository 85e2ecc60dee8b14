import { expect, test } from "vitest";
import { Metadata, MprpcController } from "../../rpc/index.js";
import { readMetadata } from "../../rpc/metadata.js";

test("Metadata behaves like Headers", () => {
  const metadata = new Metadata({ A: ["1", " 2 "], b: "a", unset: undefined });
  expect([metadata.get("a"), metadata.getAll("A"), metadata.get("unset")]).toEqual([
    "1, 2",
    ["1", "2"],
    null,
  ]);
  metadata.append("c", "");
  metadata.set("a", "3");
  expect([...metadata]).toEqual(Object.entries({ b: "a", c: "", a: "3" }));
  metadata.delete("A");
  expect([metadata.has("a"), metadata.has("c"), metadata.size]).toEqual([false, true, 2]);
});

test("a -bin name holds bytes, which survive a copy through strings", () => {
  const metadata = new Metadata({ "k-bin": [Uint8Array.of(9, 0, 255).subarray(1), "AQ=="] });
  expect(metadata.get("k-bin")).toBe("AP8, AQ");
  const copy = new Metadata([...metadata]);
  expect(copy.getAllBytes("k-bin")).toEqual([Buffer.of(0, 255), Buffer.of(1)]);
  expect([copy.getBytes("k-bin"), copy.getBytes("no-bin")]).toEqual([Buffer.of(0, 255), null]);
});

test.each([
  ["a b", "1", 'invalid metadata name "a b"'],
  [":path", "/", "invalid metadata name"],
  ["Grpc-Status", "0", "grpc-status is reserved"],
  ["connection", "close", "connection is reserved"],
  ["k", "a\r\nb: c", "printable ASCII"],
  ["k", "für", "printable ASCII"],
  ["k", Uint8Array.of(65), "a name that ends in -bin"],
  ["k-bin", "not base64", "a Uint8Array or a base64 string"],
])("rejects %j: %j", (name, value, message) => {
  const metadata = new Metadata({ k: "kept" });
  expect(() => metadata.set(name, value)).toThrow(message);
  expect(() => metadata.append(name, value)).toThrow(message);
  expect(() => new MprpcController({ metadata: { [name]: value } })).toThrow(message);
  expect(metadata.get("k")).toBe("kept");
});

test("a call does not modify the metadata in its options", () => {
  const metadata = new Metadata({ a: "1" });
  new MprpcController({ metadata }).metadata.append("a", "2");
  expect(metadata.get("a")).toBe("1");
});

test("received headers are reduced to what can be sent again", () => {
  const dropped = [":path", "/", "te", "trailers", "a", "x\r\ny", "a!", "1", "b-bin", "*"];
  const kept = ["grpc-trace-bin", "AQ==, Ag", "grpc-previous-rpc-attempts", "1"];
  const metadata = Metadata.fromFields(readMetadata([...dropped, ...kept]));
  expect([...metadata]).toEqual([
    ["grpc-trace-bin", "AQ"],
    ["grpc-trace-bin", "Ag"],
    ["grpc-previous-rpc-attempts", "1"],
  ]);
});

test("metadata that is neither a plain object nor pairs is rejected", () => {
  class Credentials {
    get authorization(): string {
      return "token";
    }
  }
  for (const init of [
    Promise.resolve({ a: "b" }),
    new Credentials(),
    ["ab", "cd"],
    [["a", "b", "c"]],
  ])
    expect(() => new Metadata(init as never)).toThrow("name-value pairs");
});
