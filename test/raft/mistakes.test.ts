/** A mistake in the use of the bare `Raft` class is harmless, or is rejected before it can lose an entry. */

import { describe, expect, test, vi } from "vitest";
import { ApplyChan, Raft, type RaftConfig, type RaftPeer } from "../../raft/index.js";
import { closeLater } from "../support/cleanup.js";
import { eventually } from "../support/eventually.js";
import { closeAfterTest, startNodes } from "../support/fixtures.js";
import { MemoryDisk } from "../support/memoryDisk.js";
import { startDrivers, takeSnapshot } from "../support/raftDrivers.js";
import { followingPeer, silentPeer } from "../support/raftPeers.js";
import { open } from "./persister/support.js";

/** A node whose `init` has not been called. */
async function createNode(config?: RaftConfig) {
  const persister = closeAfterTest(await open(new MemoryDisk()));
  const raft = new Raft(config);
  closeLater(() => raft.stop());
  const applyChan = new ApplyChan(raft.options);
  const init = (peers: (RaftPeer | null)[] = [null], me = 0): void =>
    raft.init(peers, me, persister, applyChan);
  /** Resolves to the next `count` commands. */
  const receive = async (count: number): Promise<Uint8Array[]> => {
    const commands: Uint8Array[] = [];
    for await (const message of applyChan)
      if (message.commandValid && commands.push(message.command) === count) break;
    return commands;
  };
  return { raft, init, receive };
}

describe("start", () => {
  test("copies the command, so the caller may reuse its buffer", async () => {
    const { raft, init, receive } = await createNode();
    init();
    await receive(1);
    const buffer = Buffer.alloc(1);
    for (const byte of [1, 2, 3]) raft.start(buffer.fill(byte));
    buffer.fill(0);
    expect((await receive(3)).map(([byte]) => byte)).toEqual([1, 2, 3]);
  });

  test("the leader applies a Buffer as a plain Uint8Array, like the followers", async () => {
    const { raft, init, receive } = await createNode({ noop: Buffer.from("noop") });
    init();
    const [noop] = await receive(1);
    raft.start(Buffer.from("a"));
    const [command] = await receive(1);
    expect([noop!.constructor, command!.constructor]).toEqual([Uint8Array, Uint8Array]);
  });

  test("a write to the store is not copied", async () => {
    const cluster = await startNodes(1);
    const clerk = cluster.clerk();
    await clerk.put("a", "opens the session");
    const { raft } = cluster.node(0);
    const start = vi.spyOn(raft, "start");
    await clerk.put("a", "marker");
    const at = start.mock.calls.findIndex(([command]) => Buffer.from(command).includes("marker"));
    const { index } = start.mock.results[at]!.value as { index: number };
    expect(raft.consensus.log.entry(index).command).toBe(start.mock.calls[at]![0]);
  });

  test.each<[unknown]>([["put x"], [[1]], [new ArrayBuffer(1)], [new Uint16Array(1)], [undefined]])(
    "rejects the command %o on every node",
    async (command) => {
      const cluster = await startDrivers(2);
      await cluster.commit("a");
      for (const { raft } of cluster.running())
        expect(() => raft.start(command as Uint8Array)).toThrow("must be a Uint8Array");
      await cluster.commit("b");
      expect((await cluster.leaderNode()).applied).toEqual(["a", "b"]);
    },
  );
});

test.each<[string, unknown]>([
  ["a bare buffer", Buffer.from('["a"]')],
  ["a string", '["a"]'],
  ["an object after a valid chunk", [Buffer.from("["), { state: "a" }]],
])("a snapshot of %s is rejected, and a later snapshot works", async (_name, state) => {
  const cluster = await startDrivers(1);
  await cluster.commit("a");
  const node = cluster.node(0);
  await expect(node.raft.snapshot(node.lastApplied, state as Uint8Array[])).rejects.toMatchObject({
    code: "MISUSE",
    message: expect.stringContaining("[buffer]"),
  });
  expect(node.raft.status()).toMatchObject({ snapshotIndex: 0, firstLogIndex: 1 });
  expect(await takeSnapshot(node)).toBe(true);
  await cluster.stop(0);
  const restarted = await cluster.launch(0);
  await eventually("the snapshot to be loaded", async () => restarted.installed === 1);
  expect(restarted.applied).toEqual(["a"]);
});

test.each<[string, (buffer: Buffer) => Iterable<Uint8Array>]>([
  ["an array", (buffer) => [buffer]],
  [
    "a generator",
    function* (buffer) {
      yield buffer;
    },
  ],
])("a snapshot from %s does not include later changes to its buffer", async (_name, toState) => {
  const cluster = await startDrivers(1);
  await cluster.commit("a");
  const node = cluster.node(0);
  const buffer = Buffer.from('["a"]');
  const taken = node.raft.snapshot(node.lastApplied, toState(buffer));
  buffer.write('["b"]');
  expect(await taken).toBe(true);
  await cluster.stop(0);
  const restarted = await cluster.launch(0);
  await eventually("the snapshot to be loaded", async () => restarted.installed === 1);
  expect(restarted.applied).toEqual(["a"]);
});

const peersOf = (count: number) => [null, ...Array.from({ length: count - 1 }, silentPeer)];

async function prepareRaft(disk: MemoryDisk, count: number) {
  const persister = closeAfterTest(await open(disk));
  const raft = new Raft();
  closeLater(() => raft.stop());
  const applyChan = new ApplyChan(raft.options);
  return {
    raft,
    persister,
    applyChan,
    init: (n = count) => raft.init(peersOf(n), 0, persister, applyChan),
  };
}

describe("the number of peers", () => {
  test.each([1, 2, 5])("can't change from 3 to %i, and init can be tried again", async (count) => {
    const disk = new MemoryDisk();
    const first = await prepareRaft(disk, 3);
    first.init();
    await first.raft.stop();
    await first.persister.close();
    const second = await prepareRaft(disk, count);
    expect(() => second.init()).toThrow(`a cluster of 3, but peers lists ${count}`);
    second.init(3);
    expect(second.raft.status().role).not.toBe("leader");
  });

  test("is on disk before the first entry is applied", async () => {
    const disk = new MemoryDisk();
    const first = await prepareRaft(disk, 1);
    let resolve!: () => void;
    const recording = new Promise<void>((done) => (resolve = done));
    const record = first.persister.recordPeerCount.bind(first.persister);
    vi.spyOn(first.persister, "recordPeerCount").mockImplementation((count) =>
      recording.then(() => record(count)!),
    );
    const save = vi.spyOn(first.persister, "save");
    first.init();
    for (let i = 0; i < 10; i++) await new Promise(setImmediate);
    expect(save).not.toHaveBeenCalled();
    resolve();
    expect(await first.applyChan.popBatch()).toHaveLength(1);
  });
});

describe("init", () => {
  const advice = "to restart, stop the Raft, close and reopen the persister";

  test("rejects a used Raft or persister, and a proper restart keeps the entries", async () => {
    const cluster = await startDrivers(1);
    await cluster.commit("a");
    const { raft, persister, applyChan } = cluster.node(0);
    const unused = closeAfterTest(await open(new MemoryDisk()));
    const expectRejections = (): void => {
      expect(() => raft.init([null], 0, persister, applyChan)).toThrow(advice);
      expect(() => raft.init([null], 0, unused, applyChan)).toThrow(advice);
      expect(() => new Raft().init([null], 0, persister, applyChan)).toThrow(advice);
    };
    expectRejections();
    await cluster.commit("b");
    await raft.stop();
    expectRejections();
    await cluster.stop(0);
    const restarted = await cluster.launch(0);
    await cluster.commit("c");
    expect(restarted.applied).toEqual(["a", "b", "c"]);
  });

  test.each<unknown>([2, -1, NaN, "1", undefined])("rejects two peers if me is %o", async (me) => {
    const persister = closeAfterTest(await open(new MemoryDisk()));
    const raft = new Raft();
    const peers = [silentPeer(), silentPeer()];
    const init = () => raft.init(peers, me as number, persister, new ApplyChan(raft.options));
    expect(init).toThrow("peers must list every node");
  });

  test.each<[string, unknown[], string]>([
    ["no peers", [], "peers must list every node"],
    ["a null for another node", [null, null], "node 1"],
    ["undefined for this node", [undefined], "undefined"],
  ])("can be tried again after it has failed with %s", async (_name, peers, message) => {
    const { raft, init, receive } = await createNode();
    expect(() => init(peers as null[])).toThrow(message);
    expect(raft.isRunning).toBe(false);
    await raft.stop();
    // Unlike a sole voter, this node needs its election timer.
    init([null, followingPeer()]);
    await eventually("the node to become leader", async () => raft.getState().isLeader);
    expect(await receive(1)).toHaveLength(1);
  });

  test.each([false, true])("a node has no state before it (stopped: %s)", async (isStopped) => {
    const raft = new Raft();
    if (isStopped) await raft.stop();
    expect(() => raft.status()).toThrow("call init first");
    expect(raft.term).toBe(0);
    expect(raft.getState()).toEqual({ term: 0, isLeader: false });
    expect(await raft.snapshot(1, [])).toBe(false);
  });
});

const create = (options: object): Raft => new Raft({ options });

describe("options", () => {
  test("undefined means the default", () => {
    const defaults = new Raft().options;
    for (const name of Object.keys(defaults))
      expect(create({ [name]: undefined }).options).toEqual(defaults);
  });

  test("NaN and a number in a string are rejected for every option", () => {
    for (const name of Object.keys(new Raft().options))
      for (const value of [NaN, "25"])
        expect(() => create({ [name]: value })).toThrow(`Raft option "${name}" must be`);
  });

  test.each<[object, string]>([
    [{ heartbeatMS: 5 }, 'did you mean "heartbeatMs"?'],
    [{ readMode: "leases" }, 'must be one of readIndex, lease, not "leases"'],
    [{ heartbeatMs: 0 }, "must be above 0, not 0"],
    [{ maxElectionTimeoutMs: -1 }, "must be a non-negative number, not -1"],
  ])("%o is rejected", (options, message) => {
    expect(() => create(options)).toThrow(message);
  });

  test.each<[object, string]>([
    [{ heartbeatMs: 5 }, "new Raft({ options: { heartbeatMs } })"],
    [{ option: {} }, 'did you mean "options"?'],
  ])("the config %o is rejected", (config, message) => {
    expect(() => new Raft(config)).toThrow(message);
  });

  test("fractions, 0 and Infinity work, although a node's settings exclude them", async () => {
    const options = {
      heartbeatMs: 0.5,
      minElectionTimeoutMs: 150.5,
      maxUncommittedBytes: Infinity,
      maxLeaseClockDriftPpm: 0,
    };
    const { raft, init, receive } = await createNode({ options });
    init();
    await receive(1);
    expect(raft.options).toMatchObject(options);
  });
});
