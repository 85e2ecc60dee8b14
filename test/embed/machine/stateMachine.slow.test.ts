import { once } from "node:events";
import { PassThrough, type Readable } from "node:stream";
import { buffer, json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import { bytes } from "../../../clerk/index.js";
import { type StateMachine, CommandRejectedError } from "../../../embed/machine/stateMachine.js";
import { startTestCluster, type TestReplicaClusterOptions } from "../../../embed/testing/index.js";
import { eventually } from "../../support/eventually.js";

/** Records every command, so that a lost or repeated one shows. */
class Journal implements StateMachine<string, number> {
  items: string[] = [];
  restores = 0;
  snapshots = 0;

  apply(item: string): number {
    if (item === "invalid") throw new CommandRejectedError("invalid item");
    return this.items.push(item);
  }

  snapshot(): ReturnType<StateMachine["snapshot"]> {
    this.snapshots++;
    return JSON.stringify(this.items);
  }

  async restore(data: Readable): Promise<void> {
    this.items = (await json(data)) as string[];
    this.restores++;
  }

  hash(): string {
    return this.items.join();
  }
}

const frequentSnapshots = { snapshotLogBytes: 1, trailingEntries: 0 };
const frequentChecks = { stateCheckMs: 20 };
const ids = [0, 1, 2];

async function start<Machine extends StateMachine>(options: TestReplicaClusterOptions<Machine>) {
  const cluster = await startTestCluster(options);
  onTestFinished(() => cluster.close().catch(() => {}));
  const leader = await cluster.leader();
  const read = async (id: number): Promise<Machine> => {
    await cluster.replica(id).readBarrier();
    return cluster.replica(id).stateMachine;
  };
  return { cluster, leader, follower: (leader + 1) % 3, read };
}

function startJournals(settings = {}) {
  return start({ stateMachine: () => new Journal(), settings });
}

describe("propose", () => {
  test("resolves to the result on any node, and a barrier makes it visible on all", async () => {
    const { cluster, read } = await startJournals();
    for (const id of ids) {
      expect(await cluster.replica(id).propose(`from ${id}`)).toBe(id + 1);
      for (const other of ids) expect((await read(other)).items).toHaveLength(id + 1);
    }
  });

  test("applies the commands of all nodes although the application has stubbed Math.random", async () => {
    const stub = vi.spyOn(Math, "random").mockReturnValue(0.5);
    onTestFinished(() => stub.mockRestore());
    const { cluster, read } = await startJournals();
    const commands = ids.flatMap((id) => [1, 2, 3].map((n) => ({ id, item: `${id}.${n}` })));
    const lengths = await Promise.all(
      commands.map(({ id, item }) => cluster.replica(id).propose(item)),
    );
    const { items } = await read(0);
    expect(lengths.map((length) => items[length - 1])).toEqual(commands.map(({ item }) => item));
  });

  test("applies a burst exactly once while the leader crashes", async () => {
    const { cluster, leader, follower, read } = await startJournals();
    const items = Array.from({ length: 5_000 }, (_, at) => String(at));
    const results = items.map((item) => cluster.replica(follower).propose(item));
    await results[10];
    await cluster.crash(leader);
    const positions = await Promise.all(results);
    await cluster.start(leader);
    for (const id of ids) {
      const journal = await read(id);
      expect(journal.items).toHaveLength(items.length);
      expect(positions.map((position) => journal.items[position - 1])).toEqual(items);
    }
  });

  test("queues a burst instead of flooding the log, so that the rest can still be aborted", async () => {
    const { cluster, read } = await start({ nodes: 1, stateMachine: () => new Journal() });
    const replica = cluster.replica(0);
    const abort = new AbortController();
    const proposeMany = (item: string, signal?: AbortSignal) =>
      Array.from({ length: 3_000 }, () => replica.propose(item, { signal }));
    const burst = [...proposeMany("first"), ...proposeMany("aborted", abort.signal)];
    abort.abort();
    await Promise.allSettled(burst);
    expect(await replica.propose("last")).toBe(3_001);
    expect((await read(0)).items).not.toContain("aborted");
  });

  test("waits out a partition, on a former leader too", async () => {
    const { cluster, leader, follower, read } = await startJournals();
    cluster.cutOff(leader);
    const delayed = cluster.replica(leader).propose("delayed");
    await cluster.replica(follower).propose("first");
    const barrier = cluster.replica(leader).readBarrier({ timeoutMs: 100 });
    await expect(barrier).rejects.toMatchObject({ code: "TIMEOUT", mayHaveHappened: false });
    cluster.reconnect();
    expect(await delayed).toBe(2);
    expect((await read(follower)).items).toEqual(["first", "delayed"]);
  });

  test("names a blocked event loop when it times out", async () => {
    const { cluster, follower } = await startJournals();
    cluster.cutOff(follower);
    const proposed = cluster.replica(follower).propose("x", { timeoutMs: 200 });
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
    await expect(proposed).rejects.toThrow(/event loop was busy or blocked during the call$/);
  });

  test("does not reach the leader from a partitioned follower", async () => {
    const { cluster, leader, follower, read } = await startJournals();
    // Until a replica has applied an entry, it accepts no proposal, so the outcome would be certain.
    await cluster.replica(follower).propose("first");
    cluster.cutOff(follower);
    const proposed = cluster.replica(follower).propose("x", { timeoutMs: 200 });
    await expect(proposed).rejects.toMatchObject({ code: "TIMEOUT", mayHaveHappened: true });
    expect((await read(leader)).items).toEqual(["first"]);
    // Long enough for the follower to give up on its leader.
    const barrier = cluster.replica(follower).readBarrier({ timeoutMs: 3_000 });
    await expect(barrier).rejects.toMatchObject({ code: "TIMEOUT" });
  });

  test("rejects with the CommandRejectedError that apply threw, and the replicas continue", async () => {
    const { cluster, follower, read } = await startJournals();
    await expect(cluster.replica(follower).propose("invalid")).rejects.toThrow(
      CommandRejectedError,
    );
    await cluster.replica(follower).propose("valid");
    for (const id of ids) expect((await read(id)).items).toEqual(["valid"]);
  });

  test("reports invalid input, an abort and a stopped node", async () => {
    const { cluster, follower } = await startJournals();
    const replica = cluster.replica(follower);
    const invalid = { code: "INVALID_ARGUMENT", mayHaveHappened: false };
    await expect(replica.propose(undefined as never)).rejects.toMatchObject(invalid);
    await expect(replica.propose("x".repeat(4 * 2 ** 20))).rejects.toMatchObject(invalid);
    await expect(replica.propose("x", { timeout: 1 } as never)).rejects.toThrow("timeoutMs");
    expect(await replica.propose("x".repeat(4 * 2 ** 20 - 2))).toBe(1);
    cluster.cutOff(follower);
    const abort = new AbortController();
    const aborted = replica.propose("x", { signal: abort.signal });
    const pending = replica.propose("y").catch((error: unknown) => error);
    abort.abort();
    await expect(aborted).rejects.toMatchObject({ code: "CANCELLED", mayHaveHappened: true });
    await cluster.crash(follower);
    expect(await pending).toMatchObject({ code: "CLOSED", mayHaveHappened: true });
    const closed = { code: "CLOSED", mayHaveHappened: false };
    await expect(replica.propose("z")).rejects.toMatchObject(closed);
  });

  test("uses the codec, and awaits each apply before the next", async () => {
    const events: string[] = [];
    const stateMachine = () => ({
      async apply(command: Buffer) {
        events.push(`begin ${command[0]}`);
        await new Promise((resolve) => setImmediate(resolve));
        return events.push(`end ${command[0]}`);
      },
      snapshot: () => "",
      restore() {},
    });
    const { cluster } = await start({ nodes: 1, stateMachine, codec: bytes });
    await Promise.all([1, 2].map((byte) => cluster.replica(0).propose(Buffer.of(byte))));
    expect(events).toEqual(["begin 1", "end 1", "begin 2", "end 2"]);
  });
});

test("a barrier waits until an asynchronous apply has finished", async () => {
  class SlowJournal extends Journal {
    override apply(item: string): never {
      return sleep(20).then(() => super.apply(item)) as never;
    }
  }
  const { cluster, leader, follower, read } = await start({
    stateMachine: (id) => (id === 0 ? new Journal() : new SlowJournal()),
  });
  await cluster.replica(0).propose("x");
  for (const id of [follower, leader]) expect((await read(id)).items).toEqual(["x"]);
});

const createTearing = () => ({
  isTorn: false,
  async apply(_command: string) {
    this.isTorn = true;
    await sleep(5);
    this.isTorn = false;
  },
  snapshot: () => "",
  restore() {},
});

test("a barrier's caller does not see a later asynchronous apply half done", async () => {
  const { cluster } = await start({ nodes: 1, stateMachine: createTearing });
  const replica = cluster.replica(0);
  const proposals: Promise<void>[] = [];
  const reads: Promise<boolean>[] = [];
  for (let count = 0; count < 10; count++) {
    proposals.push(replica.propose("x"), replica.propose("y"));
    reads.push(replica.readBarrier().then(() => replica.stateMachine.isTorn));
    await sleep(2);
  }
  await Promise.all(proposals);
  expect(await Promise.all(reads)).not.toContain(true);
});

test("a backlog of slow commands does not monopolize the event loop", async () => {
  let hasYielded = false;
  const stateMachine = () => ({
    apply(_command: string) {
      setImmediate(() => (hasYielded = true));
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2);
      return hasYielded;
    },
    snapshot: () => "",
    restore() {},
  });
  const { cluster } = await start({ nodes: 1, stateMachine });
  const results = Array.from({ length: 30 }, () => cluster.replica(0).propose("x"));
  expect(await Promise.all(results)).toContain(true);
});

describe("snapshots", () => {
  /** Yields the live array item by item, which is consistent only if no command is applied meanwhile. */
  class StreamingJournal extends Journal {
    override async *snapshot(): AsyncGenerator<string> {
      for (const item of this.items) {
        yield `${item}\n`;
        await new Promise((resolve) => setImmediate(resolve));
      }
    }

    override async restore(data: Readable): Promise<void> {
      this.items = (await buffer(data)).toString().split("\n").slice(0, -1);
      this.restores++;
    }
  }

  test("can be streams, and bring a restarted and a lagging node up to date", async () => {
    const { cluster, leader, follower, read } = await start({
      stateMachine: () => new StreamingJournal(),
      settings: frequentSnapshots,
    });
    await cluster.stop(follower);
    const items = Array.from({ length: 100 }, (_, at) => String(at).repeat(10_000));
    for (const item of items) await cluster.replica(leader).propose(item);
    await cluster.start(follower);
    expect(await read(follower)).toMatchObject({ items, restores: expect.toSatisfy(Boolean) });
    await cluster.crash(leader);
    await cluster.start(leader);
    expect(await read(leader)).toMatchObject({ items, restores: expect.toSatisfy(Boolean) });
  });

  test("fail only those pending proposals of a lagging replica that they contain, as indeterminate", async () => {
    const { cluster, leader, follower, read } = await startJournals(frequentSnapshots);
    const replica = cluster.replica(follower);
    await replica.propose("first");
    // The follower can still forward, but receives no entries.
    let isLagging = true;
    Object.assign(cluster, { drops: (_from: number, to: number) => isLagging && to === follower });
    const contained = replica.propose("contained").catch((error: unknown) => error);
    await eventually("the commit", async () => (await read(leader)).items.includes("contained"));
    const others = ids
      .filter((id) => id !== follower)
      .map((id) => cluster.replica(id).stateMachine);
    const before = others.map(({ snapshots }) => snapshots);
    // A snapshot starts only when the previous one has been written and the log has been compacted.
    await eventually("three snapshots on each", async () => {
      await cluster.replica(leader).propose("x".repeat(1_000));
      return others.every(({ snapshots }, at) => snapshots >= before[at]! + 3);
    });
    // No further snapshot completes.
    for (const other of others) Object.assign(other, { snapshot: () => new Promise(() => {}) });
    const later = replica.propose("later");
    isLagging = false;
    expect(await contained).toMatchObject({ code: "RESULT_LOST", mayHaveHappened: true });
    expect(await later).toBe(replica.stateMachine.items.indexOf("later") + 1);
  });

  test("include the command that has made them due", async () => {
    const settings = { snapshotLogBytes: 100_000 };
    const { cluster, read } = await start({
      nodes: 1,
      stateMachine: () => new Journal(),
      settings,
    });
    let count = 0;
    await eventually("a restore", async () => {
      await cluster.replica(0).propose("x".repeat(100_000));
      count++;
      await sleep(100 * count);
      await cluster.stop(0);
      await cluster.start(0);
      return cluster.replica(0).stateMachine.restores > 0;
    });
    expect((await read(0)).items.length).toBe(count);
  });

  test("are loaded before a restarted node is handed to the application", async () => {
    const settings = frequentSnapshots;
    const { cluster } = await start({ nodes: 1, stateMachine: () => new Journal(), settings });
    await eventually("a restore", async () => {
      await cluster.replica(0).propose("x");
      await cluster.stop(0);
      await cluster.start(0);
      return cluster.replica(0).stateMachine.restores > 0;
    });
    expect(cluster.replica(0).stateMachine.items).toContain("x");
  });

  test.each<[string, Partial<StateMachine>]>([
    ["disk error", { restore: () => Promise.reject(new Error("disk error")) }],
    [
      "missing await",
      {
        restore: (data) =>
          void once(
            data.on("data", () => {}),
            "end",
          ).catch(() => {}),
      },
    ],
    ['"custom:default", but this node runs "custom:other"', { name: "other" }],
  ])("that can't be restored fail the start: %s", async (text, change) => {
    let overrides = {};
    const stateMachine = () => Object.assign(new Journal(), overrides);
    const { cluster } = await start({ nodes: 1, stateMachine, settings: frequentSnapshots });
    for (let count = 0; count < 50; count++) await cluster.replica(0).propose("x");
    await cluster.stop(0);
    overrides = change;
    await expect(cluster.start(0)).rejects.toThrow(text);
  });

  test("that never finish do not prevent the cluster from closing", async () => {
    let isStuck = false;
    const { cluster } = await start({
      nodes: 1,
      stateMachine: () => new Journal(),
      settings: frequentSnapshots,
    });
    // Only now, because the start may wait for a first snapshot.
    Object.assign(cluster.replica(0).stateMachine, {
      snapshot: () => new Promise(() => (isStuck = true)),
    });
    await eventually("a snapshot", async () => {
      cluster
        .replica(0)
        .propose("x")
        .catch(() => {});
      return isStuck;
    });
    await expect(cluster.close()).resolves.toBeUndefined();
  });

  test("can be interrupted by a stop, also if restore ignores the stream's errors", async () => {
    let onRestore: (() => void) | undefined;
    const stateMachine = () => ({
      apply(_command: string) {},
      snapshot: () => new Uint8Array(2 ** 20),
      async restore(data: Readable) {
        onRestore?.();
        await buffer(data.pipe(new PassThrough()));
      },
    });
    const { cluster } = await start({ nodes: 1, stateMachine, settings: frequentSnapshots });
    const stopped: Promise<void>[] = [];
    onRestore = () => stopped.push(cluster.stop(0));
    await eventually("a restore", async () => {
      await cluster.replica(0).propose("x");
      await cluster.stop(0);
      await cluster.start(0).catch(() => {});
      return stopped.length > 0;
    });
    await Promise.all(stopped);
    await expect(cluster.close()).resolves.toBeUndefined();
  });

  test("that fail are reported, and the replica keeps serving with its whole log", async () => {
    let failures = 0;
    const broken = { snapshot: () => ({ count: ++failures }) as never };
    const stateMachine = () => Object.assign(new Journal(), broken);
    const { cluster, read } = await start({ nodes: 1, stateMachine, settings: frequentSnapshots });
    let count = 0;
    await eventually("three failures", async () => {
      count = await cluster.replica(0).propose("x");
      return failures >= 3;
    });
    await cluster.stop(0);
    await cluster.start(0);
    expect((await read(0)).items).toHaveLength(count);
    await expect(cluster.close()).rejects.toThrow("snapshot failed: expected a string");
  });

  test("pause one replica at a time, although they are due at the same index", async () => {
    const paused = new Map<number, () => void>();
    const stateMachine = (id: number) =>
      Object.assign(new Journal(), {
        snapshot: () => new Promise<string>((resolve) => paused.set(id, () => resolve("[]"))),
      });
    const { cluster, read } = await start({
      stateMachine,
      settings: { snapshotLogBytes: 100_000 },
    });
    await Promise.all(ids.map(read));
    await cluster.replica(0).propose("x".repeat(100_000));
    const order: number[] = [];
    while (order.length < ids.length) {
      await eventually("a snapshot", async () => paused.size > 0);
      const [[busy, resume]] = [...paused] as [[number, () => void]];
      for (const id of ids) if (id !== busy) await cluster.replica(id).propose("y");
      expect([...paused.keys()]).toEqual([busy]);
      order.push(busy);
      paused.clear();
      resume();
    }
    expect(new Set(order).size).toBe(3);
  });
});

async function expectDivergence(stateMachine: (id: number) => StateMachine<string>) {
  const { cluster } = await start({ stateMachine, settings: frequentChecks });
  await cluster.replica(0).propose("x");
  const hasFailed = (): Promise<boolean> =>
    cluster
      .replica(2)
      .readBarrier()
      .then(
        () => false,
        () => true,
      );
  await eventually("the divergence", hasFailed);
  await cluster.replica(0).propose("y");
  await cluster.stop(2);
  await expect(cluster.start(2)).rejects.toMatchObject({ code: "DIVERGED" });
  await expect(cluster.close()).rejects.toThrow(/node 2 failed: .*diverged.*deterministic/);
}

const createHashCounter = () => ({
  hashes: 0,
  apply(_command: string) {},
  snapshot: () => "",
  restore() {},
  hash() {
    this.hashes++;
    return 0;
  },
});

test("an exception stops only the replica that throws, which resumes with corrected code", async () => {
  let isBroken = true;
  const stateMachine = (id: number): Journal =>
    Object.assign(
      new Journal(),
      id === 2 && isBroken ? { apply: () => Promise.reject(new Error("a bug")) } : {},
    );
  const { cluster, read } = await start({ stateMachine, settings: frequentSnapshots });
  await expect(cluster.replica(2).propose("x")).rejects.toMatchObject({
    code: "CLOSED",
    mayHaveHappened: true,
  });
  await cluster.replica(0).propose("y");
  isBroken = false;
  await cluster.stop(2);
  await cluster.start(2);
  expect((await read(2)).items).toEqual(["x", "y"]);
  await expect(cluster.close()).rejects.toThrow(/node 2 failed: .*apply failed: a bug \(log entry/);
});

describe("hash checks", () => {
  test("stop a replica whose state differs from the majority's", () =>
    expectDivergence((id) => Object.assign(new Journal(), { items: id === 2 ? ["extra"] : [] })));

  test("keep a diverged replica stopped, even if a replay would not notice", () => {
    const extra = ["extra"];
    return expectDivergence((id) =>
      Object.assign(new Journal(), { items: id === 2 ? extra.splice(0) : [] }),
    );
  });

  test("don't compare rejections, which leave the state unchanged", async () => {
    const strict = new Set([2]);
    const stateMachine = (id: number) => ({
      ...createHashCounter(),
      apply() {
        if (strict.has(id)) throw new CommandRejectedError("unknown command");
      },
    });
    const { cluster } = await start<StateMachine & { hashes: number }>({
      stateMachine,
      settings: frequentChecks,
    });
    await eventually("hash checks", async () => {
      await cluster.replica(0).propose("x");
      return cluster.replica(2).stateMachine.hashes >= 10;
    });
    await expect(cluster.close()).resolves.toBeUndefined();
  });

  test("are not all repeated when the log is replayed", async () => {
    const { cluster, leader, follower, read } = await start({
      stateMachine: createHashCounter,
      settings: frequentChecks,
    });
    await eventually("hash checks", async () => {
      await cluster.replica(leader).propose("x");
      return cluster.replica(follower).stateMachine.hashes >= 25;
    });
    await cluster.stop(follower);
    await cluster.start(follower);
    expect((await read(follower)).hashes).toBeLessThan(20);
  });

  test("allow a rolling upgrade to another hash, and resume afterwards", async () => {
    let version = 1;
    let hashes = 0;
    const stateMachine = () =>
      Object.assign(new Journal(), {
        version,
        hash(this: Journal & { version: number }) {
          hashes++;
          return `${this.version} ${this.items.join()}`;
        },
      });
    const { cluster } = await start({ stateMachine, settings: frequentChecks });
    const runChecks = (): Promise<unknown> => {
      const wanted = hashes + 9;
      return eventually("hash checks", async () => {
        await cluster.replica(0).propose("x");
        return hashes >= wanted;
      });
    };
    version = 2;
    for (const id of ids) {
      await runChecks();
      await cluster.stop(id);
      await cluster.start(id);
    }
    await runChecks();
    cluster.replica(2).stateMachine.items.push("corruption");
    await eventually("the divergence", () =>
      cluster
        .replica(2)
        .propose("x")
        .then(
          () => false,
          () => true,
        ),
    );
    await expect(cluster.close()).rejects.toThrow(/node 2 failed: .*diverged/);
  });
});

test("a stuck apply on the leader blocks neither the other replicas nor a shutdown", async () => {
  const never = new Promise<string>(() => {});
  const stateMachine = (id: number) => ({
    apply: (_command: string) => (id === 0 ? never : "done"),
    snapshot: () => "",
    restore() {},
  });
  const { cluster } = await start({ stateMachine });
  // More than the node sends ahead of the state machine.
  for (let count = 0; count < 12; count++)
    expect(await cluster.replica(1).propose("x".repeat(2 ** 19))).toBe("done");
  await cluster.close();
});
