/** A message with an implausibly large term must not change the node's term. */

import { afterEach, beforeEach, expect, test } from "vitest";
import { ApplyChan } from "../../raft/applyChan.js";
import { Raft } from "../../raft/raft.js";
import type { RaftPeer } from "../../raft/raftPeer.js";
import { raftService } from "../../raft/raftRpcUtil/raftMethods.js";
import { RaftService } from "../../raft/raftRpcUtil/raftService.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { RpcStatus } from "../../rpc/status.js";
import { eventually } from "../support/eventually.js";
import { MemoryDisk } from "../support/memoryDisk.js";
import { createNodeIdentity } from "../support/nodeIdentity.js";
import { silentPeer } from "../support/raftPeers.js";
import { appendEntries, granted, success } from "./core/harness.js";
import { open } from "./persister/support.js";

const hugeTerm = 2 ** 53 - 1;

let raft: Raft;
let warnings: string[];

/** Creates a peer whose reply term is computed from the request term. */
function peer(termOf: (term: number) => number): RaftPeer {
  return {
    ...silentPeer(),
    AppendEntries: ({ term }, done) => void setImmediate(done, success(termOf(term))),
    RequestVote: (request, done) => {
      const reply = granted(request);
      setImmediate(done, { ...reply, term: termOf(reply.term) });
    },
  };
}

beforeEach(() => {
  warnings = [];
  const note = (_fields: object, text: string): void => void warnings.push(text);
  const log = { debug: () => {}, info: () => {}, warn: note, error: note };
  const options = { minElectionTimeoutMs: 60_000, maxElectionTimeoutMs: 120_000 };
  raft = new Raft({ log, options });
});

afterEach(() => raft.stop());

async function start(peers: readonly (RaftPeer | null)[]): Promise<void> {
  const applyChan = new ApplyChan({ maxApplyEntries: 64, maxApplyBytes: 1 << 20 });
  raft.init(peers, 0, await open(new MemoryDisk()), applyChan);
}

function sendRequest(method: string, request: object): Promise<MprpcController> {
  const controller = new MprpcController();
  controller.origin = { protocolVersion: 2, peer: "", principal: createNodeIdentity(1) };
  const descriptor = raftService.methods.find(({ name }) => name === method)!;
  return new Promise((resolve) => {
    new RaftService(raft).callMethod(descriptor, controller, request, () => resolve(controller));
  });
}

const requests: [string, (term: number) => object][] = [
  ["AppendEntries", (term) => appendEntries({ term })],
  ["RequestVote", (Term) => ({ Term, CandidateId: 1, LastLogIndex: 0, LastLogTerm: 0 })],
  [
    "InstallSnapshot",
    (Term) => ({
      Term,
      LeaderId: 1,
      LastSnapShotIncludeIndex: 5,
      LastSnapShotIncludeTerm: 1,
      Offset: 0,
      TotalSize: 10,
      Done: false,
      Data: new Uint8Array(0),
      Members: new Uint8Array(0),
      Chunked: true,
    }),
  ],
];

test.each(requests)(
  "a request with an implausible term is rejected: %s",
  async (method, requestOf) => {
    await start([null, peer((term) => term), peer((term) => term)]);
    const controller = await sendRequest(method, requestOf(hugeTerm));
    expect(controller.status).toBe(RpcStatus.INVALID_ARGUMENT);
    expect(controller.errorText()).toContain(`term ${hugeTerm} is implausible`);
    expect(raft.getState().term).toBe(0);
    // A large but plausible term, as when a new node joins a cluster that has had many elections.
    expect((await sendRequest(method, requestOf(2 ** 32))).failed()).toBe(false);
    expect(raft.getState().term).toBe(2 ** 32);
  },
);

test("a reply with an implausible term is ignored, and the node is elected and commits", async () => {
  raft = new Raft({
    options: { minElectionTimeoutMs: 50, maxElectionTimeoutMs: 100 },
    log: {
      debug: () => {},
      info: () => {},
      warn: () => {},
      error: (_, text) => warnings.push(text),
    },
  });
  await start([null, peer(() => hugeTerm), peer((term) => term)]);
  await eventually("the node to become leader", async () => raft.getState().isLeader);
  const { index } = raft.start(Uint8Array.of(1));
  await eventually("a commit", async () => raft.status().commitIndex >= index);
  expect(raft.getState().term).toBeLessThan(2 ** 32);
  expect(warnings[0]).toContain(`term ${hugeTerm} is implausible`);
});
