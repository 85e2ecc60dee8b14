import { expect, test } from "vitest";
import type { InstallSnapshot } from "../../../raft/core/types.js";
import { CppRpcUtil } from "../../../raft/cpp/cppRpcUtil.js";
import { raftDefaults } from "../../../raft/options.js";
import { RaftRpcUtil, type PeerChannel } from "../../../raft/raftRpcUtil/raftRpcUtil.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import { slowestLinkBytesPerSecond } from "../../../rpc/options.js";
import { appendEntries, requestVote } from "../core/harness.js";

interface Call {
  readonly channel: number;
  readonly method: string;
  readonly timeoutMs: number | undefined;
}

function peerWith(Util: typeof RaftRpcUtil, raft = {}) {
  const calls: Call[] = [];
  let count = 0;
  const open = (): PeerChannel => {
    const channel = count++;
    return {
      protocolVersion: 2,
      onConnectionLost: () => {},
      onConnectFailed: () => {},
      connectNow: () => {},
      close: () => {},
      notify: () => {},
      callMethod: ({ name }: { name: string }, { timeoutMs }: MprpcController) =>
        void calls.push({ channel, method: name, timeoutMs }),
    };
  };
  const peer = new Util({ host: "", port: 0, raft }, open);
  return { peer, calls, channels: () => count };
}

const nobody = (): void => {};
const heartbeat = appendEntries({ term: 1, from: 0 });
const entries = { ...heartbeat, entries: [{ index: 1, term: 1, command: new Uint8Array(1) }] };
const vote = requestVote(1, 0);
const chunk: InstallSnapshot = {
  type: "InstallSnapshot",
  term: 1,
  from: 0,
  lastIncludedIndex: 1,
  lastIncludedTerm: 1,
  offset: 0,
  totalSize: 1,
  done: false,
  data: new Uint8Array(1),
};

function sendAll(peer: RaftRpcUtil): void {
  peer.AppendEntries(entries, nobody);
  peer.InstallSnapshot(chunk, nobody);
  peer.AppendEntries(heartbeat, nobody);
  peer.RequestVote(vote, nobody);
  peer.TimeoutNow({ type: "TimeoutNow", term: 1, from: 0 }, nobody);
}

test("heartbeats, votes and TimeoutNow don't share a connection with entries and snapshots", () => {
  const { peer, calls } = peerWith(RaftRpcUtil);
  sendAll(peer);
  const [bulk, snapshot, ...quick] = calls.map(({ channel }) => channel);
  expect(snapshot).toBe(bulk);
  expect(new Set(quick)).toEqual(new Set([1 - bulk!]));
});

test("a node that may be a C++ node gets one connection", () => {
  const { peer, calls, channels } = peerWith(CppRpcUtil);
  sendAll(peer);
  expect(channels()).toBe(1);
  expect(calls).toHaveLength(5);
});

test("the call timeout scales with the queued bytes at the minimum bandwidth", () => {
  const { peer, calls } = peerWith(RaftRpcUtil);
  peer.AppendEntries(heartbeat, nobody);
  peer.AppendEntries(entries, nobody, 10 * slowestLinkBytesPerSecond);
  const { peerCallTimeoutMs } = raftDefaults;
  expect(calls.map(({ timeoutMs }) => timeoutMs)).toEqual([
    peerCallTimeoutMs,
    peerCallTimeoutMs + 10_000,
  ]);
});

test("a Raft option that is undefined has its default, and an unknown one is ignored", () => {
  const unset = Object.fromEntries(Object.keys(raftDefaults).map((name) => [name, undefined]));
  const given = peerWith(RaftRpcUtil, { ...unset, unknown: "1" });
  const usual = peerWith(RaftRpcUtil);
  for (const { peer } of [given, usual]) sendAll(peer);
  expect(given.calls).toEqual(usual.calls);
});
