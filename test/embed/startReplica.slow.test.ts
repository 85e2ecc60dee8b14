import { once } from "node:events";
import type { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { ConfigError, startReplica, type EmbedOptions } from "../../embed/index.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances } from "./instances.js";

class Counter {
  value = 0;

  apply(amount: number): number {
    return (this.value += amount);
  }

  snapshot(): string {
    return String(this.value);
  }

  async restore(data: Readable): Promise<void> {
    this.value = Number(await text(data));
  }
}

const settings = { snapshotLogBytes: 1, trailingEntries: 0, segmentBytes: 1024 * 1024 };

async function start(options: Omit<EmbedOptions, "settings">, counter = new Counter()) {
  const replica = await startReplica({ ...options, settings, stateMachine: counter });
  onTestFinished(() => replica.close());
  return { replica, counter };
}

test("replicas serve calls that were made before they had a cluster, under whichever ID they get", async () => {
  const plans = await planInstances(4);
  // The late instance sorts first, so its provisional ID is that of a member.
  const [late, ...founders] = plans.toSorted((a, b) => (a.address < b.address ? -1 : 1));
  const peers = founders.map(({ address }) => address);
  const results: Promise<number>[] = [];
  for (const plan of founders)
    results.push((await start({ ...plan, peers })).replica.propose(1, { timeoutMs: Infinity }));
  expect((await Promise.all(results)).toSorted((a, b) => a - b)).toEqual([1, 2, 3]);

  const { replica, counter } = await start(late!);
  await replica.readBarrier({ timeoutMs: Infinity });
  expect(counter.value).toBe(3);
  expect(await replica.propose(10)).toBe(13);
  await replica.ready();
  expect(replica.id).toBe(3);
  await replica.close();
  await expect(replica.propose(1)).rejects.toMatchObject({ code: "CLOSED" });
});

test("a single replica keeps its state, and a failed restore rejects the start and frees the directory", async () => {
  const dataDir = tempDir();
  const { replica } = await start({ dataDir });
  for (let count = 0; count < 50; count++) await replica.propose(1);
  await replica.close();

  const cause = new Error("unknown format");
  const broken = Object.assign(new Counter(), { restore: () => Promise.reject(cause) });
  await expect(start({ dataDir }, broken)).rejects.toMatchObject({ cause });
  const again = await start({ dataDir });
  expect(again.counter.value).toBeGreaterThan(0);
  expect(await again.replica.propose(1)).toBe(51);
});

test("close does not wait for a snapshot that never finishes", async () => {
  let isStuck = false;
  const { replica, counter } = await start({ dataDir: tempDir() });
  // Only now, because the start may wait for a first snapshot.
  Object.assign(counter, { snapshot: () => new Promise(() => (isStuck = true)) });
  await eventually("a snapshot", async () => {
    replica.propose(1).catch(() => {});
    return isStuck;
  });
  await expect(replica.close()).resolves.toBeUndefined();
});

test("aborting the start during a restore rejects with the signal's reason", async () => {
  const dataDir = tempDir();
  const { replica } = await start({ dataDir });
  for (let count = 0; count < 50; count++) await replica.propose(1);
  await replica.close();

  const abort = new AbortController();
  const restore = (): Promise<void> => new Promise(() => abort.abort("shutting down"));
  const stuck = Object.assign(new Counter(), { restore });
  await expect(start({ dataDir, signal: abort.signal }, stuck)).rejects.toBe("shutting down");
});

test("a failure of the state machine is an error event, and the cause of later rejections", async () => {
  const counter = new Counter();
  counter.snapshot = () => {
    if (counter.value > 0) throw new Error("not serializable");
    return "0";
  };
  const { replica } = await start({ dataDir: tempDir() }, counter);
  const failed = once(replica, "error");
  const proposeForever = async (): Promise<never> => {
    for (;;) await replica.propose(1);
  };
  await expect(proposeForever()).rejects.toThrow("snapshot failed: not serializable");
  expect(await failed).toMatchObject([{ cause: { message: "not serializable" } }]);
});

test("invalid options are rejected", async () => {
  const options = { dataDir: tempDir(), stateMachine: new Counter() };
  await expect(startReplica({ ...options, stateMachine: Counter as never })).rejects.toThrow(
    "stateMachine must be an object with the methods apply, snapshot, restore",
  );
  const unknown = startReplica({ ...options, settings: { etcdPort: 2379 } as never });
  await expect(unknown).rejects.toBeInstanceOf(ConfigError);
  // @ts-expect-error An option of the RPC layer that is not a setting.
  const internal = startReplica({ ...options, settings: { maxHeaderBytes: 1_000 } });
  await expect(internal).rejects.toBeInstanceOf(ConfigError);
});
