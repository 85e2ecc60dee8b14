import path from "node:path";
import { afterEach, beforeEach, describe, expect, it, vi } from "vitest";
import { ByteArena } from "../../kvserver/mvcc/byteArena.js";
import { kvDefaults, type KvOptions } from "../../kvserver/options.js";
import { encodeAccess } from "../../kvserver/state/log/entries.js";
import { realEnvironment } from "../../lib/environment.js";
import { OperationKind, Outcome as Outcomes } from "../../proto/keyValue.js";
import { readMethod, readRequestCodec, writeMethod } from "../../proto/keyValueCodecs.js";
import { replicated } from "../../proto/limits.js";
import type { AppendEntries } from "../../raft/core/index.js";
import type { RaftOptions } from "../../raft/options.js";
import type { StorageOptions } from "../../raft/persister/options.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import { interceptService } from "../../rpc/server/interceptService.js";
import { RpcStatus } from "../../rpc/status.js";
import { appendEntries } from "../raft/core/harness.js";
import { roundTrip } from "../support/encoding.js";
import { eventually } from "../support/eventually.js";
import { followingPeer, silentPeer, votingPeer } from "../support/raftPeers.js";
import { tempDir } from "../support/tempDir.js";
import { captureWarnings } from "../support/warnings.js";
import { getErr, v1, v2, TestServer, toText, type Outcome, type Write } from "./testServer.js";

/** Tests a single KvServer on a real data directory, called in-process. */

const raftOptions: Partial<RaftOptions> = {
  heartbeatMs: 20,
  minElectionTimeoutMs: 100,
  // A leader steps down if its disk stalls for this long, which can happen on a busy machine.
  maxElectionTimeoutMs: 2_000,
};
/** Always picks the minimum election timeout. */
const environment = { ...realEnvironment, random: () => 0 };

let dir: string;
let server: TestServer;
let persister: WalPersister;

async function start(
  options: Partial<KvOptions> = {},
  peers: (RaftPeer | null)[] = [null],
  storage: Partial<StorageOptions> = {},
) {
  persister = await WalPersister.open(path.join(dir, "node0"), {
    nodeId: 0,
    segmentBytes: 65_536,
    newNodeVotes: true,
    ...storage,
  });
  server = new TestServer(persister, { options, raftOptions, environment, peers });
}

async function startAsLeader(...config: Parameters<typeof start>): Promise<void> {
  await start(...config);
  await server.waitForLeadership();
}

beforeEach(() => void (dir = tempDir()));

afterEach(async () => {
  vi.restoreAllMocks();
  await server.stop();
});

const alice = "alice";

function appendInSession(): Promise<Outcome> {
  const operations = [
    { kind: OperationKind.append, key: Buffer.from("k"), value: Buffer.from("v") },
  ];
  return server.call(writeMethod, {
    clientId: Buffer.from(alice),
    requestId: 1,
    firstUnfinished: 1,
    operations,
  });
}

function putLetters(letter: string): Promise<Outcome> {
  return server.putAppend({ Key: "x", Value: letter.repeat(64) });
}

describe("KvServer", () => {
  it("emits a process warning if it stops and has no onFailure", async () => {
    await startAsLeader();
    const warnings = captureWarnings();
    vi.spyOn(server.kvServer.state, "apply").mockImplementation(() => {
      throw new Error("a bug");
    });
    void putLetters("a");
    await eventually("the warning", async () => warnings.length > 0);
    expect(warnings).toEqual([expect.stringMatching(/state machine has stopped.*a bug/s)]);
  });

  it.each([v1, v2])(
    "rejects a command that is too large for the log, protocol v$protocolVersion",
    async (origin) => {
      await startAsLeader({}, [null], { maxRecordBytes: 1_000 });
      const Key = "x";
      const { controller } = await server.putAppend({ Key, Value: Buffer.alloc(1_000) }, origin);
      expect(controller.status).toBe(RpcStatus.INVALID_ARGUMENT);
      expect(controller.errorText()).toMatch(/^log entry too large \(10\d\d bytes, max 9\d\d\)$/);
      expect(await getErr(server.putAppend({ Key, Value: Buffer.alloc(900) }, origin))).toBe("OK");
    },
  );

  it("puts, appends and gets", async () => {
    await startAsLeader();
    const Key = "x";
    expect(await getErr(server.get("x"))).toBe("ErrNoKey");
    const first = { Key, Value: "1", ClientId: alice, RequestId: 1 };
    expect(await getErr(server.putAppend(first))).toBe("OK");
    const second = { ...first, Value: "2", Op: "Append", RequestId: 2 };
    expect(await getErr(server.putAppend(second))).toBe("OK");
    expect(await getErr(server.get("x"))).toBe("OK");
    expect(await server.read("x")).toBe("12");
  });

  it("returns the value as of the read, even when an interceptor delays the reply", async () => {
    await startAsLeader();
    await putLetters("a");
    const slowed = interceptService(server.plain, [
      (next) => async (one) => {
        const reply = await next(one);
        for (const letter of "bcdefghi") await putLetters(letter);
        return reply;
      },
    ]);
    expect(toText((await server.get("x", v2, slowed)).response["Value"])).toBe("a".repeat(64));
  });

  it("distinguishes an empty value from a missing key", async () => {
    await startAsLeader();
    await server.putAppend({ Key: "e", ClientId: alice, RequestId: 1 });
    expect(await getErr(server.get("e"))).toBe("OK");
    expect(await getErr(server.get("f"))).toBe("ErrNoKey");
  });

  it("applies a retried request once, even after a restart", async () => {
    await startAsLeader();
    const request = { Key: "k", Value: "v", Op: "Append", ClientId: alice, RequestId: 1 };
    await Promise.all([server.putAppend(request), server.putAppend(request)]);
    await server.putAppend(request);
    await server.stop();
    await startAsLeader();
    expect(await getErr(server.putAppend(request))).toBe("OK");
    expect(await server.read("k")).toBe("v");
  });

  it("applies two identical requests without a ClientId separately", async () => {
    await startAsLeader();
    const request = { Key: "k", Value: "v", Op: "Append" };
    await server.putAppend(request);
    await server.putAppend(request);
    expect(await server.read("k")).toBe("vv");
  });

  it("rejects a write in a session that was never opened", async () => {
    await startAsLeader();
    expect((await appendInSession()).response).toMatchObject({ outcome: Outcomes.sessionExpired });
    expect((await server.openSession(alice)).response).toMatchObject({ outcome: Outcomes.ok });
    for (let attempt = 0; attempt < 2; attempt++)
      expect((await appendInSession()).response).toMatchObject({ outcome: Outcomes.ok });
    expect(await server.read("k")).toBe("v");
  });

  it("explains why a request is invalid", async () => {
    await startAsLeader();
    const wrong: [Write, string][] = [
      [{ Op: "NoSuchOperation" }, "Op"],
      [{ Key: "k".repeat(65_537) }, "maxKeyBytes"],
      [{ ClientId: "c".repeat(257) }, "ClientId"],
      [{ RequestId: -1 }, "RequestId"],
    ];
    for (const [args, what] of wrong) {
      const { controller } = await server.putAppend(args);
      expect(controller.failed()).toBe(true);
      expect(controller.errorText()).toContain(what);
    }
  });

  it("returns ErrWrongLeader on a node without a leader", async () => {
    await start({}, [null, silentPeer(), silentPeer()]);
    expect(await getErr(server.putAppend({ Key: "k" }))).toBe("ErrWrongLeader");
    expect(await getErr(server.get("k"))).toBe("ErrWrongLeader");
    expect((await server.openSession(alice)).response).toMatchObject({
      outcome: Outcomes.wrongLeader,
    });
  });

  it("takes snapshots, and recovers data and sessions from them", async () => {
    await startAsLeader({ snapshotLogBytes: 20_000, trailingEntries: 5 });
    const value = Buffer.alloc(500, "v");
    let id = 0;
    const put = (): Promise<unknown> =>
      server.putAppend({ Key: `k${++id % 7}`, Value: value, ClientId: alice, RequestId: id });
    for (let entries = 0; entries < 100; entries++) await put();
    // A snapshot cannot start while another is being written, so more entries may be needed.
    await eventually("a snapshot", async () => {
      await put();
      return server.raft.status().snapshotIndex > 50;
    });
    const last = { Key: "z", Value: value, Op: "Append", ClientId: alice, RequestId: id + 1 };
    await server.putAppend(last);
    await server.stop();
    await startAsLeader({ snapshotLogBytes: 20_000, trailingEntries: 5 });
    await server.putAppend(last);
    expect((await server.get("z")).response["Value"]).toHaveLength(500);
    expect((await server.get("k1")).response["Value"]).toHaveLength(500);
    expect(server.raft.status().snapshotIndex).toBeGreaterThan(50);
  });

  it("writes commands for C++ nodes with commandCodec=boost", async () => {
    await startAsLeader({ commandCodec: "boost" });
    await server.putAppend({ Key: "k", Value: "v", ClientId: alice, RequestId: 1 });
    await server.stop();
    await start();
    const commands = persister.recovered.entries.map((entry) => toText(entry.command));
    expect(commands.length).toBeGreaterThanOrEqual(2);
    for (const command of commands) expect(command).toMatch(/^22 serialization::archive /);
    await server.waitForLeadership();
    expect(await server.read("k")).toBe("v");
  });

  it.each([
    [{ commandCodec: "boost" }, -1],
    [{ commandCodec: "boost", snapshotLogBytes: 5 }, 5],
    [{}, kvDefaults.snapshotLogBytes],
  ] as const)(
    "keeps the whole log by default only for C++ nodes, which cannot load snapshots: %o",
    async (options, expected) => {
      await startAsLeader(options);
      expect(server.kvServer.options.snapshotLogBytes).toBe(expected);
    },
  );

  it("rejects a RequestId that does not fit the C++ command format", async () => {
    await startAsLeader({ commandCodec: "boost" });
    const { controller } = await server.putAppend({ ClientId: alice, RequestId: 2 ** 31 });
    expect(controller.error()).toMatchObject({ code: "INVALID_ARGUMENT" });
  });

  it("rejects sessions, and writes that C++ nodes would skip, in a cluster with C++ nodes", async () => {
    await startAsLeader({ commandCodec: "boost" });
    const opened = await server.openSession(alice);
    expect(opened.controller.error()).toMatchObject({ code: "FAILED_PRECONDITION" });
    expect((await appendInSession()).response).toMatchObject({ outcome: Outcomes.sessionExpired });
    for (const args of [{ RequestId: 1 }, { ClientId: alice }])
      expect((await server.putAppend(args)).controller.error()).toMatchObject({
        code: "INVALID_ARGUMENT",
      });
    expect(server.raft.status().lastLogIndex).toBe(1);
  });

  it("reports its state", async () => {
    await startAsLeader();
    await server.putAppend({ Key: "k", ClientId: alice, RequestId: 1 });
    const isLeader = { nodeId: 0, role: "leader", leaderId: 0 };
    expect(await server.status()).toMatchObject({ ...isLeader, keys: 1, sessions: 1 });
  });
});

describe("a put without a quorum", () => {
  it("returns ErrWrongLeader to a protocol v1 client after consensusTimeoutMs", async () => {
    const peers = [null, votingPeer(), silentPeer()];
    await startAsLeader({ consensusTimeoutMs: 50 }, peers);
    expect(await getErr(server.putAppend({ Key: "k" }, v1))).toBe("ErrWrongLeader");
  });

  it("returns UNAVAILABLE to a protocol v2 client, because the write may still be applied", async () => {
    await startAsLeader({}, [null, votingPeer(), silentPeer()]);
    const { controller } = await server.putAppend({ Key: "k", ClientId: alice, RequestId: 1 });
    expect(controller.error()).toMatchObject({ code: "UNAVAILABLE" });
  });
});

describe("a protocol v1 client that reads a large value", () => {
  // The client would misread the bytes that overflow its receive buffer as the reply to its next call.
  it.each([
    [1_017, "OK"],
    [1_018, "ErrValueTooLarge"],
    [100_000, "ErrValueTooLarge"],
  ])("of %i bytes gets %s", async (length, expected) => {
    await startAsLeader({ consensusTimeoutMs: 50 });
    await server.putAppend({ Key: "k", Value: "v".repeat(length) });
    expect(await getErr(server.get("k", v1))).toBe(expected);
    expect(await getErr(server.get("k"))).toBe("OK");
  });

  it("gets the value when maxV1ReplyBytes is larger", async () => {
    await startAsLeader({ maxV1ReplyBytes: 2_000 });
    await server.putAppend({ Key: "k", Value: "v".repeat(1_500) });
    expect((await server.get("k", v1)).response["Value"]).toHaveLength(1_500);
  });
});

describe("a leader that is transferring leadership", () => {
  it("holds write responses until it can name the next leader", async () => {
    await handingOver();
    const responses: unknown[] = [];
    const calls = [putLetters("b"), server.putAppend({ Key: "x" }, v1)];
    for (const each of calls)
      void each.then(({ response }) => responses.push(response["LeaderHint"]));
    await new Promise(setImmediate);
    expect(responses).toEqual([]);
    // The node forgets its leader at the next election timeout.
    vi.spyOn(environment, "random").mockReturnValue(0.999);
    await heartbeatOf(1);
    await Promise.all(calls);
    expect(responses).toEqual([2, 2]);
    expect((await putLetters("c")).response["LeaderHint"]).toBe(2);
  });

  it("considers the next leader established once it has committed an entry", async () => {
    await handingOver();
    expect(server.raft.followsSettledLeader).toBe(false);
    await heartbeatOf(1);
    expect(server.raft.followsSettledLeader).toBe(false);
    const { term, lastLogIndex } = server.raft.status();
    const place = { prevLogIndex: lastLogIndex, prevLogTerm: term - 1 };
    const entries = [{ index: lastLogIndex + 1, term, command: new Uint8Array(0) }];
    const request = { type: "AppendEntries", term, from: 1, entries, ...place } as const;
    await appended({ ...request, leaderCommit: lastLogIndex });
    expect(server.raft.followsSettledLeader).toBe(false);
    await appended({ ...request, leaderCommit: lastLogIndex + 1 });
    expect(server.raft.followsSettledLeader).toBe(true);
  });

  it("does not report itself as leader before it knows the committed membership", async () => {
    await startAsLeader({}, [null, votingPeer(), silentPeer()]);
    expect(server.kvServer.cluster.ListMembers().leader).toBeNull();
    await server.stop();
    await startAsLeader({}, [null, followingPeer(), silentPeer()]);
    await eventually(
      "the node to become leader",
      async () => server.kvServer.cluster.ListMembers().leader,
    );
  });

  it("returns ErrWrongLeader when no other node becomes leader", async () => {
    await handingOver();
    expect(await getErr(putLetters("b"))).toBe("ErrWrongLeader");
  });

  it("returns ErrWrongLeader when it stops", async () => {
    await handingOver();
    const put = putLetters("b");
    await server.stop();
    expect(await getErr(put)).toBe("ErrWrongLeader");
  });
});

it("serves unauthenticated clients after a restart if the users in its log were never committed", async () => {
  const peers = [null, silentPeer(), silentPeer()];
  const empty = { term: 1, command: new Uint8Array(0) };
  const fromStart = { type: "AppendEntries", prevLogIndex: 0, prevLogTerm: 0 } as const;
  await start({}, peers);
  const users = { index: 2, term: 1, command: encodeAccess(0, 0, new Uint8Array(0)) };
  const entries = [{ ...empty, index: 1 }, users];
  await appended({ ...fromStart, term: 1, from: 1, entries, leaderCommit: 0 });
  await server.stop();
  await start({}, peers);
  // The next leader lacks these entries. The log cannot regain its old length until a client is served.
  const other = [{ ...empty, index: 1, term: 2 }];
  await appended({ ...fromStart, term: 2, from: 2, entries: other, leaderCommit: 1 });
  const read = { stale: true, reads: [{ key: Buffer.from("x"), end: new Uint8Array(0) }] };
  const { controller } = await server.call(readMethod, roundTrip(readRequestCodec, read));
  expect(controller.errorText()).toBe("");
});

/** Makes this node the leader, syncs its follower, and starts a leadership transfer. */
async function handingOver(): Promise<void> {
  await startAsLeader({}, [null, followingPeer(), silentPeer()]);
  await putLetters("a");
  expect(server.raft.transferLeadership(1)).toBe(true);
}

function heartbeatOf(from: number): Promise<unknown> {
  const { term, lastLogIndex } = server.raft.status();
  return appended(appendEntries({ term: term + 1, from, after: [lastLogIndex + 1, term] }));
}

function appended(request: AppendEntries): Promise<unknown> {
  return new Promise((resolve) => server.raft.appendEntries(request, resolve));
}

/** Lowers the memory limit from 32 GiB to two slabs of 256 KiB, and the MVCC history accordingly. */
function limitMemory(): void {
  for (const name of ["initialHistoryBytes", "cppHistoryBytes"])
    vi.spyOn(replicated as Record<string, number>, name, "get").mockReturnValue(0);
  const fullness = Object.getOwnPropertyDescriptor(ByteArena.prototype, "fullness")!;
  vi.spyOn(ByteArena.prototype, "fullness", "get").mockImplementation(function (this: ByteArena) {
    return (fullness.get!.call(this) * 2 ** 17) / 2;
  });
}

function write(Op: string, n: number, bytes: number): Promise<Outcome> {
  return server.putAppend({ Key: `k${n}`, Value: Buffer.alloc(bytes), Op });
}

describe("a leader whose memory for small values is nearly full", () => {
  const rejection = { status: RpcStatus.RESOURCE_EXHAUSTED };

  it("rejects writes that need more memory before logging them, and serves other requests", async () => {
    limitMemory();
    await startAsLeader({ defaultHistoryBytes: 0 });
    let n = 0;
    while (!(await write("Put", n, 10_000)).controller.failed()) n++;
    expect(n).toBeGreaterThan(20);
    const { lastLogIndex } = server.raft.status();
    for (const outcome of [write("Put", n, 1), write("Put", 0, 10_001), write("Append", 0, 1)])
      expect((await outcome).controller.error()).toMatchObject(rejection);
    expect(server.raft.status().lastLogIndex).toBe(lastLogIndex);
    expect((await server.get("k0")).response["Value"]).toHaveLength(10_000);
    // Smaller values free memory. A replaced version is freed three writes later.
    for (let i = 0; i < n + 3; i++) expect(await getErr(write("Put", i % n, 100))).toBe("OK");
    expect(await getErr(write("Put", n, 10_000))).toBe("OK");
  });
});
