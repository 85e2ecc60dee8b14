/** Validation and permission checks are not divided into steps, so a tick must end after a few large requests. */

import { expect, test, vi } from "vitest";
import { LinearizableReads } from "../../../../cluster/replica/linearizableReads.js";
import { KeyValueMethods } from "../../../../proto/index.js";
import { OperationKind } from "../../../../proto/keyValue.js";
import type { MethodDescriptor } from "../../../../rpc/service.js";
import { callUnary } from "../../../../rpc/stub.js";
import { addUser, startSecured } from "../../../support/access.js";
import { eventually, waitTimeoutMs } from "../../../support/eventually.js";
import { closeAfterTest } from "../../../support/fixtures.js";
import { Meter } from "./meter.js";

const count = 16;
const key = Buffer.from("a");
const nest = (operation: object): object[] => {
  const txn = { operations: Array.from({ length: 1000 }, () => operation) };
  return Array.from({ length: 8 }, () => ({ kind: OperationKind.txn, txn }));
};

/** Returns a function that pipelines requests as a limited user, and resolves to the work of the longest tick. */
async function start(): Promise<(method: MethodDescriptor, request: object) => Promise<number>> {
  const meter = new Meter(Infinity);
  const settings = { requestTimeoutMs: waitTimeoutMs };
  const cluster = closeAfterTest(await startSecured(1, settings));
  const grants = Array.from({ length: 1000 }, (_, i) => Buffer.from(i === 0 ? "a" : `b${i}/`));
  await addUser(
    cluster,
    "ada",
    grants.map((prefix) => ({ prefix, read: true, write: true })),
  );
  const channel = cluster.connect(0, { certs: "ada", callTimeoutMs: Infinity });
  return async (method, request) => {
    meter.take();
    await Promise.all(Array.from({ length: count }, () => callUnary(channel, method, request)));
    return meter.take().tickWork;
  };
}

test("large writes are checked and applied in separate ticks", async () => {
  const send = await start();
  // The comparison is false, so the checks are the only work.
  const request = { compares: [{ key }], operations: nest({ key }) };
  const tickWork = await send(KeyValueMethods.Write, request);
  expect(tickWork).toBeLessThan(45_000);
});

test("large batches are checked and applied in separate ticks", async () => {
  const send = await start();
  const client_id = Buffer.alloc(16, 1);
  await send(KeyValueMethods.OpenSession, { client_id });
  const operations = Array.from({ length: 8 }, () => ({ key }));
  const writes = Array.from({ length: 1024 }, (_, at) => ({
    client_id,
    request_id: at + 1,
    first_unfinished: 1,
    operations,
  }));
  expect(await send(KeyValueMethods.WriteBatch, { writes })).toBeLessThan(45_000);
});

test.each([
  ["Read", { reads: Array.from({ length: 1024 }, () => ({ key })) }, 5_000],
  [
    "Write",
    { compares: [{ key }], operations: nest({ kind: OperationKind.read, read: { key } }) },
    20_000,
  ],
] as const)(
  "large reads that pass the barrier together are checked in separate ticks: %s",
  async (name, request, maxWork) => {
    const send = await start();
    const held: ((isLeader: boolean) => void)[] = [];
    const spy = vi.spyOn(LinearizableReads.prototype, "whenUpToDate");
    spy.mockImplementation((serve) => void held.push(serve));
    const tickWork = send(KeyValueMethods[name], request);
    await eventually("all reads are waiting", async () => held.length >= count).finally(() =>
      spy.mockRestore(),
    );
    for (const serve of held) serve(true);
    expect(await tickWork).toBeLessThan(maxWork);
  },
);
