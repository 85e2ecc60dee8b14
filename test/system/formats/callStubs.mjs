// Usage: node callStubs.mjs DIRECTORY number|bigint
// Makes each kind of call with the stubs of stubs.proto in DIRECTORY, which import the built package.

import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { pathToFileURL } from "node:url";
import { MprpcChannel, RpcProvider } from "mprpc-raft/rpc";

const load = (name) => import(pathToFileURL(`${process.argv[2]}/${name}.js`).href);
const [{ Sample }, { Echo, Echo_Stub }] = [await load("messages"), await load("services")];
const collect = (messages) => Readable.from(messages).toArray();

const toInt64 = process.argv[3] === "bigint" ? BigInt : Number;
const scalars = { double: 0.1, float: 0.5, bool: true };
for (const [type, value] of Object.entries({ int: -1, uint: 2, sint: -3, fixed: 4, sfixed: -5 })) {
  scalars[`${type}32`] = value;
  scalars[`${type}64`] = toInt64(value * 2 ** 40);
}
const sample = {
  a_string: "é",
  a_bytes: Buffer.of(0, 255),
  name: "parent",
  color: Sample.Color.BLUE,
  colors: [1, 0],
  children: [{ name: "child", number: 0 }],
  labels: { 7: "seven" },
  files: { a: Buffer.of(1) },
  text: "chosen",
  part: { label: "group" },
  at: { seconds: toInt64(1), nanos: 2 },
  any: { value: Buffer.of() },
};
for (const [type, value] of Object.entries(scalars))
  Object.assign(sample, { [`a_${type}`]: value, [`${type}_list`]: [value, value] });

/** Ignores classes, and the fields that `expected` lacks. */
function assertContains(actual, expected) {
  if (typeof expected !== "object") assert.equal(actual, expected);
  else for (const [key, value] of Object.entries(expected)) assertContains(actual[key], value);
}

class EchoService extends Echo {
  Unary(request) {
    return request;
  }
  async *Download(request) {
    yield request;
  }
  async Upload(requests) {
    return (await collect(requests))[0];
  }
  async *Exchange(requests) {
    yield* requests;
  }
}

const provider = new RpcProvider();
provider.notifyService(new EchoService());
const channel = new MprpcChannel(await provider.run("127.0.0.1", 0));
const stub = new Echo_Stub(channel);
const replies = [
  await stub.Unary(Sample.create(sample)),
  await stub.Upload([sample]),
  ...(await collect(stub.Download(sample))),
  ...(await collect(stub.Exchange([sample]))),
];
assertContains(replies, [sample, sample, sample, sample]);
assertContains(replies[0].toJSON(), { color: "BLUE", a_bytes: "AP8=" });
await assert.rejects(stub.Missing(sample), { code: "UNIMPLEMENTED" });
await assert.rejects(stub.Unary({}), /missing required 'name'/);
await assert.rejects(stub.Unary({ name: "", int32_list: [0.5] }), /Sample\.int32_list\[0\]/);
console.log(typeof replies[0].a_int64);
channel.close();
await provider.close();
