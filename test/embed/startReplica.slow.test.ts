import { once } from "node:events";
import { rm } from "node:fs/promises";
import path from "node:path";
import type { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { expect, onTestFinished, test } from "vitest";
import { Clerk } from "../../clerk/clerk.js";
import { diagnose } from "../../cluster/admin/diagnosis/diagnosis.js";
import { inspect } from "../../cluster/backup/inspectDirectory.js";
import { checkKind, decodeCheck } from "../../cluster/commandHead.js";
import { ConfigError, startReplica, type EmbedOptions } from "../../embed/index.js";
import { CommandRejectedError } from "../../embed/machine/stateMachine.js";
import { startNode } from "../../embed/startNode.js";
import { asError } from "../../lib/errors.js";
import { nodeFs } from "../../lib/files/nodeFs.js";
import { eventually } from "../support/eventually.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, secret } from "./instances.js";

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

/** Whether the last Check in a node's log has the hashes of all voters. */
async function endsWithHashes(directory: string): Promise<boolean> {
  const { start: log } = await inspect(nodeFs, directory, { readsSnapshots: false });
  const check = log?.entries.findLast(({ type, command }) => !type && command[0] === checkKind);
  const hashes = check === undefined ? [] : decodeCheck(check.command).hashes;
  return hashes.length > 0 && hashes.every(({ hash }) => hash !== 0);
}

test.each([2, 3])(
  "%d replicas that all stop for a new hash without a new version keep their data, if the advice is followed",
  async (size) => {
    const plans = await planInstances(size);
    let hashes = 0;
    const deploy = (build: string, version: number) =>
      plans.map(async (plan) => {
        const stateMachine = Object.assign(new Counter(), {
          version,
          hash: () => (hashes++, `${build} ${stateMachine.value}`),
        });
        const options = { ...plan, settings: { stateCheckMs: 200 }, stateMachine };
        const replica = await startReplica(options);
        onTestFinished(() => replica.close());
        return { replica, stateMachine, failure: once(replica, "error") };
      });
    const expectAllToStop = async (build: string, version: number): Promise<void> => {
      const failures = deploy(build, version).map((started) =>
        started.then(({ failure }) => failure.then(([error]) => error as Error)).catch(asError),
      );
      for (const { name, message } of await Promise.all(failures)) {
        expect(name).toBe("StateDivergedError");
        expect(message).toMatch(/Only while the other replicas have a leader, move .* keep it/);
      }
    };

    const old = await Promise.all(deploy("old", 1));
    const add = () => old[0]!.replica.propose(1, { timeoutMs: Infinity });
    // One command per Check, because a replay skips the Checks that are far from the end of the log.
    await eventually("hashes in the log", async () => {
      const before = hashes;
      await add();
      await eventually("a Check", async () => hashes > before);
      return endsWithHashes(path.join(plans[0]!.dataDir, "node0"));
    });
    const total = await add();
    for (const { replica } of old) await replica.readBarrier({ timeoutMs: Infinity });
    await Promise.all(old.map(({ replica }) => replica.close()));
    await expectAllToStop("new", 1);
    await expectAllToStop("old", 1);

    for (const [id, { dataDir }] of plans.entries())
      await rm(path.join(dataDir, `node${id}`, "diverged.txt"));
    for (const { replica, stateMachine } of await Promise.all(deploy("old", 2))) {
      await replica.readBarrier({ timeoutMs: Infinity });
      expect(stateMachine.value).toBe(total);
    }
  },
);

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

function fail(): never {
  throw new Error("a bug");
}

test("a failure of the state machine is an error event, and the cause of later rejections", async () => {
  const { replica } = await start(
    { dataDir: tempDir() },
    Object.assign(new Counter(), { apply: fail }),
  );
  const failed = once(replica, "error");
  await expect(replica.propose(1)).rejects.toThrow("apply failed: a bug");
  expect(await failed).toMatchObject([{ cause: { message: "a bug" } }]);
  await expect(replica.readBarrier()).rejects.toThrow("apply failed: a bug");
});

test("a failed snapshot reaches the application and the doctor", async () => {
  const { replica, counter } = await start({ dataDir: tempDir() });
  const errors: Error[] = [];
  replica.on("snapshotError", (error) => errors.push(error));
  counter.snapshot = fail;
  await eventually("the event", async () => (await replica.propose(1)) > 0 && errors.length > 1);
  expect(errors[0]).toMatchObject({ cause: { message: "a bug" } });
  expect(diagnose(await replica.status(), Date.now()).findings.map(({ id }) => id)).toContain(
    "snapshot-failed",
  );
});

const rejectCommand = (): never => {
  throw new CommandRejectedError("a bug");
};

test.each([
  ["apply throws", { apply: fail }, undefined],
  ["apply rejects its promise", { apply: async () => fail() }, undefined],
  ["the codec throws", {}, { encode: String, decode: fail }],
  ["the codec claims a rejection", {}, { encode: String, decode: rejectCommand }],
])("a start fails with the data intact if %s during the replay", async (_, methods, codec) => {
  const dataDir = tempDir();
  const first = await startReplica({ dataDir, stateMachine: new Counter() });
  for (let count = 0; count < 10; count++) await first.propose(10);
  await first.close();
  const stateMachine: Counter = Object.assign(new Counter(), methods);
  await expect(startReplica({ dataDir, stateMachine, codec, settings })).rejects.toThrow(
    /a bug.*intact/,
  );
  expect((await start({ dataDir })).counter.value).toBe(100);
});

test("a command that its own codec can't decode does not reach the log", async () => {
  const codec = { encode: String, decode: (bytes: Buffer) => Number(String(bytes)) || fail() };
  const replica = await startReplica({ dataDir: tempDir(), stateMachine: new Counter(), codec });
  onTestFinished(() => replica.close());
  await expect(replica.propose(NaN)).rejects.toMatchObject({
    code: "INVALID_ARGUMENT",
    mayHaveHappened: false,
  });
  expect(await replica.propose(1)).toBe(1);
});

test("a state machine serves one start, and a directory one replica, for which another may wait", async () => {
  const dataDir = tempDir();
  const { replica, counter } = await start({ dataDir });
  await expect(start({ dataDir: tempDir() }, counter)).rejects.toThrow("pass a new object");
  await replica.propose(100);
  const untouched = new Counter();
  await expect(start({ dataDir }, untouched)).rejects.toMatchObject({ code: "LOCKED" });
  await expect(startNode({ dataDir })).rejects.toThrow("not the key-value store");
  const waiting = startReplica({ dataDir, stateMachine: untouched, lockTimeoutMs: Infinity });
  await expect(
    startReplica({ dataDir, stateMachine: new Counter(), lockTimeoutMs: 500 }),
  ).rejects.toMatchObject({ code: "LOCKED" });
  await replica.close();
  await (await waiting).close();
  expect(untouched.value).toBe(100);
  await expect(start({ dataDir }, counter)).rejects.toThrow("pass a new object");
});

test("members can be changed while every state machine is stuck", async () => {
  const plans = await planInstances(3);
  const all = await Promise.all(plans.map((plan) => start(plan)));
  await Promise.all(all.map(({ replica }) => replica.ready()));
  let stuck = 0;
  for (const { counter } of all)
    Object.assign(counter, { apply: () => new Promise(() => stuck++) });
  // This is as much as a node sends ahead of its state machine.
  all[0]!.replica.propose("x".repeat(4 * 2 ** 20 - 2) as never).catch(() => {});
  await eventually("the stuck machines", async () => stuck === 3);
  await all[2]!.replica.close();
  const clerk = new Clerk(plans[0]!.peers, { secret });
  onTestFinished(() => clerk.close());
  await clerk.members.remove(2);
  const { members } = await clerk.members.list();
  expect(members.filter(({ role }) => role === "voter")).toHaveLength(2);
});

test("invalid options are rejected", async () => {
  const options = { dataDir: tempDir(), stateMachine: new Counter() };
  await expect(startReplica({ ...options, stateMachine: Counter as never })).rejects.toThrow(
    "stateMachine must be an object with the methods apply, snapshot, restore",
  );
  await expect(
    startReplica({ ...options, address: "a:1", peers: ["b:1"], secret }),
  ).rejects.toThrow("peers: must include");
  const unknown = startReplica({ ...options, settings: { etcdPort: 2379 } as never });
  await expect(unknown).rejects.toBeInstanceOf(ConfigError);
  // @ts-expect-error An option of the RPC layer that is not a setting.
  const internal = startReplica({ ...options, settings: { maxHeaderBytes: 1_000 } });
  await expect(internal).rejects.toBeInstanceOf(ConfigError);
});

test("a replica is ready only once its state machine has applied the backlog", async () => {
  const plans = await planInstances(3);
  const open = async (at: number, stateMachine = new Counter()) => {
    const replica = await startReplica({
      ...plans[at]!,
      stateMachine,
      settings: { stateCheckMs: 60_000 },
    });
    onTestFinished(() => replica.close());
    return replica;
  };
  const replicas = await Promise.all([0, 1, 2].map((at) => open(at)));
  await Promise.all(replicas.map((it) => it.ready()));
  await replicas[2]!.close();
  for (let count = 0; count < 20; count++) await replicas[0]!.propose(1);
  const slow = new Counter();
  Object.assign(slow, {
    apply: () => new Promise((resolve) => setTimeout(() => resolve(++slow.value), 50)),
  });
  await (await open(2, slow)).ready();
  expect(slow.value).toBe(20);
});

test("close waits for earlier proposals", async () => {
  const dataDir = tempDir();
  const { replica } = await start({ dataDir });
  const proposals = Array.from({ length: 100 }, () => replica.propose(1));
  await Promise.all([...proposals, replica.close()]);
  const next = await start({ dataDir });
  expect(await next.replica.propose(0)).toBe(100);
});
