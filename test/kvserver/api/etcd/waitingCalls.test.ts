import { expect, test } from "vitest";
import type { Backend } from "../../../../kvserver/api/etcd/backend.js";
import { LockDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import { LockService } from "../../../../kvserver/api/etcd/lockServices.js";
import { wrapService } from "../../../../kvserver/api/etcd/wrapService.js";
import { OperationKind, type KvOperation } from "../../../../proto/keyValue.js";
import { startGrpc } from "../../../rpc/grpc/support.js";
import { Caller } from "./caller.js";

/** A stub store that never grants a lock. */
const store = {
  write: ({ operations: [operation] }: { operations: KvOperation[] }) =>
    operation!.kind === OperationKind.grant ? new Promise(() => {}) : Promise.resolve({}),
  header: () => ({}),
} as unknown as Backend;

test("calls that wait for a lock don't starve other calls on the same connection", async () => {
  const { port } = await startGrpc(
    { maxCallsInFlight: 1 },
    wrapService(new LockService(store), store),
  );
  const caller = new Caller(`127.0.0.1:${port}`);
  const key = Buffer.from("door");
  for (let i = 0; i < 3; i++) void caller.call(LockDescriptor, "Lock", { name: key });
  expect(await caller.call(LockDescriptor, "Unlock", { key })).toEqual({
    reply: { header: {} },
  });
  caller.close();
});
