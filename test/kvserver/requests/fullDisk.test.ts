import { afterEach, beforeEach, expect, it } from "vitest";
import { nodeFs } from "../../../lib/files/nodeFs.js";
import { silentLogger, type Logger } from "../../../lib/logger.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { RpcStatus } from "../../../rpc/status.js";
import { eventually } from "../../support/eventually.js";
import { tempDir } from "../../support/tempDir.js";
import { getErr, v1, TestServer, toText, type Outcome } from "../testServer.js";

/** Tests a single KvServer on a real data directory with simulated free space. */

const MiB = 1024 * 1024;
const reserve = 4 * MiB;

let dir: string;
let server: TestServer;
let persister: WalPersister;
let free = 100 * MiB;
let poll: () => void = () => {};
let warned: string[] = [];

beforeEach(async () => {
  dir = tempDir();
  free = 100 * MiB;
  warned = [];
  persister = await WalPersister.open(dir, {
    nodeId: 0,
    segmentBytes: 65_536,
    diskReserveBytes: reserve,
    fs: { ...nodeFs, freeBytes: async () => free },
    every: (_ms, task) => {
      poll = task;
      return () => {};
    },
  });
  const log: Logger = { ...silentLogger, warn: (_fields, text) => warned.push(text) };
  const options = { snapshotLogBytes: 100_000, trailingEntries: 5 };
  server = new TestServer(persister, { options, log });
  await server.waitForLeadership();
});

afterEach(() => server.stop());

function put(Key: string, Value: string | Uint8Array, RequestId = 0): Promise<Outcome> {
  const ClientId = RequestId === 0 ? "" : "client";
  return server.putAppend({ Key, Value, ClientId, RequestId });
}

async function diskHas(bytes: number): Promise<void> {
  free = bytes;
  poll();
  await eventually(
    "the node to detect the free space",
    async () => persister.space.freeBytes === bytes,
  );
}

it("rejects writes but serves reads while the disk is nearly full, and resumes automatically", async () => {
  expect(await getErr(put("x", "1"))).toBe("OK");
  await diskHas(reserve - 1);
  const { controller } = await put("x", "2");
  expect(controller.status).toBe(RpcStatus.RESOURCE_EXHAUSTED);
  expect(controller.errorText()).toBe(
    `the disk of node 0 is nearly full: ${dir} has 4 MiB free; writes resume at 5 MiB ` +
      `(diskReserveBytes)`,
  );
  expect(await server.read("x")).toBe("1");
  expect(await server.status()).toMatchObject({ diskIsLow: true, diskFreeBytes: reserve - 1 });
  expect(warned).toEqual(["the disk is nearly full: rejecting writes and avoiding leadership"]);
  await diskHas(5 * MiB);
  expect(await getErr(put("x", "2"))).toBe("OK");
  expect(await server.read("x")).toBe("2");
  expect(await server.status()).toMatchObject({ diskIsLow: false });
});

it("still returns OK for a retry of an applied write", async () => {
  expect(await getErr(put("x", "1", 1))).toBe("OK");
  await diskHas(0);
  expect(await getErr(put("x", "1", 1))).toBe("OK");
  expect((await put("x", "1", 2)).controller.status).toBe(RpcStatus.RESOURCE_EXHAUSTED);
});

it("returns ErrWrongLeader to a protocol v1 client, which supports no other error", async () => {
  await diskHas(0);
  const rejected = await server.putAppend({ Key: "x" }, v1);
  expect(rejected.controller.failed()).toBe(false);
  expect(toText(rejected.response["Err"])).toBe("ErrWrongLeader");
});

it("takes a snapshot only when there is enough free space", async () => {
  const value = Buffer.alloc(1_000, "v");
  await diskHas(reserve + 100);
  for (let i = 0; i < 20; i++) await put(`key ${i}`, value);
  // Free space exceeds the state size plus half the reserve, so the snapshot fits.
  for (let i = 0; i < 200; i++) await put("key", value);
  await eventually("a snapshot", async () => (await server.status()).snapshotIndex > 0);

  const large = Buffer.alloc(500_000, "v");
  for (let i = 0; i < 15; i++) await put(`large ${i}`, large);
  // The free space is checked only after a write, and not while an earlier snapshot is still being written.
  await eventually("the warning", () => put("key", value).then(() => warned.length > 0));
  expect(warned).toEqual(["not enough disk space for a snapshot"]);
  const before = (await server.status()).snapshotIndex;
  for (let i = 0; i < 5; i++) await put("key", value);
  expect((await server.status()).snapshotIndex).toBe(before);
  await diskHas(100 * MiB);
  await put("key", value);
  await eventually("the next snapshot", async () => (await server.status()).snapshotIndex > before);
});

it("lowers the storage quota to what a small disk can still compact", async () => {
  await diskHas(reserve + 40 * MiB);
  for (let i = 0; i < 10; i++) await put("key", Buffer.alloc(500_000, "v"));
  await eventually("a lower quota", async () => (await server.status()).maxDataBytes < 20 * MiB);
  expect((await server.status()).limitingNode).toBe(0);
});
