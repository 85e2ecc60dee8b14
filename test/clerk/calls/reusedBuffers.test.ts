/** The application may reuse a byte array as soon as the method that it was passed to has returned. */

import { expect, it } from "vitest";
import { bytes, type Clerk } from "../../../clerk/index.js";
import { register } from "../../../clerk/recipes/index.js";
import { startCluster } from "../recipes/support.js";

/** Returns a buffer that is overwritten when the call has started. */
type Reused = (content: string | Uint8Array) => Buffer;

function callAndOverwrite<Result>(call: (reused: Reused) => Result): Result {
  const buffers: Buffer[] = [];
  const result = call((content) => buffers[buffers.push(Buffer.from(content)) - 1]!);
  for (const buffer of buffers) buffer.fill("?");
  return result;
}

const large = "v".repeat(100_000);

/** Each starts with the key "old" set to "1", and must leave these values in "old" and "new". */
const writes: [string, (clerk: Clerk, reused: Reused) => Promise<unknown>, unknown[]][] = [
  ["put", (clerk, reused) => clerk.put(reused("new"), reused("2")), ["1", "2"]],
  ["large put", (clerk, reused) => clerk.put("new", reused(large)), ["1", large]],
  ["codec", (clerk, reused) => clerk.withCodec(bytes).put("new", reused("2")), ["1", "2"]],
  ["namespace", (clerk, reused) => clerk.namespace(reused("ne")).put("w", "2"), ["1", "2"]],
  ["putIfAbsent", (clerk, reused) => clerk.putIfAbsent(reused("new"), reused("2")), ["1", "2"]],
  ["append", (clerk, reused) => clerk.append(reused("old"), reused("2")), ["12", undefined]],
  ["add", (clerk, reused) => clerk.add(reused("old"), 2), ["3", undefined]],
  [
    "update",
    (clerk, reused) => clerk.update(reused("new"), () => "2", { timeoutMs: Infinity }),
    ["1", "2"],
  ],
  ["delete", (clerk, reused) => clerk.delete(reused("old")), [undefined, undefined]],
  [
    "deleteRange",
    (clerk, reused) => clerk.deleteRange({ from: reused("o"), to: reused("p") }),
    [undefined, undefined],
  ],
  [
    "transaction",
    (clerk, reused) =>
      clerk
        .transaction()
        .compare(reused("old"), "value", "=", reused("1"))
        .put(reused("new"), reused("2"))
        .commit(),
    ["1", "2"],
  ],
  ["register", (clerk, reused) => register(clerk, reused("new"), reused("2")), ["1", "2"]],
];

const reads: [string, (clerk: Clerk, reused: Reused) => Promise<unknown>, unknown][] = [
  ["get", (clerk, reused) => clerk.get(reused("old")), "1"],
  ["has", (clerk, reused) => clerk.has(reused("old")), true],
  ["getMany", (clerk, reused) => clerk.getMany([reused("old")]), ["1"]],
  ["getEntry", (clerk, reused) => clerk.getEntry(reused("old")), { value: "1" }],
  ["count", (clerk, reused) => clerk.count({ from: "a", to: reused("p") }), 1],
  [
    "list",
    (clerk, reused) => clerk.list({ from: "a", to: reused("p") }).toArray(),
    [{ value: "1" }],
  ],
  ["touch", (clerk, reused) => clerk.touch(reused("old"), 3_600_000), true],
];

// A new Clerk has neither a connection nor a session, so it sends its first request late.

it("writes use the keys and values that they were given", async () => {
  const cluster = await startCluster();
  const observer = cluster.clerk();
  for (const [name, write, expected] of writes) {
    await observer.transaction().put("old", "1").delete("new").commit();
    await callAndOverwrite((reused) => write(cluster.clerk(), reused));
    expect.soft(await observer.getMany(["old", "new"]), name).toEqual(expected);
  }
});

it("reads and watches use the keys that they were given", async () => {
  const cluster = await startCluster();
  await cluster.clerk().put("old", "1");
  for (const [name, read, expected] of reads) {
    const result = await callAndOverwrite((reused) => read(cluster.clerk(), reused));
    expect.soft([result], name).toMatchObject([expected]);
  }
  const watch = callAndOverwrite((reused) =>
    cluster.clerk().watch(reused("old"), { initial: true }),
  );
  const { value } = await watch[Symbol.asyncIterator]().next();
  expect(value).toMatchObject({ entries: [{ value: "1" }] });
});

it("transactions use the lease IDs and lock keys that they were given", async () => {
  const clerk = (await startCluster()).clerk();
  const ttlMs = 3_600_000;
  const [lease, { key, token }] = [await clerk.lease({ ttlMs }), await clerk.lock("x", { ttlMs })];
  await clerk.put("old", "1", { lease });
  const transaction = callAndOverwrite((reused) =>
    clerk
      .transaction()
      .holding({ key: reused(key), token })
      .compare("old", "lease", "=", reused(lease.id))
      .put("new", "2", { lease: reused(lease.id) }),
  );
  expect(await transaction.commit()).toMatchObject({ ok: true });
});
