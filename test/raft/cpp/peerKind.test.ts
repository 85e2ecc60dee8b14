import { createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { afterEach, expect, test } from "vitest";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import { CppRpcUtil } from "../../../raft/cpp/cppRpcUtil.js";
import { MaybeCppPeer } from "../../../raft/cpp/maybeCppPeer.js";
import { PeerKind } from "../../../raft/cpp/peerKind.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import { appendEntriesReplyCodec } from "../../../raft/raftRpcUtil/raftCodec.js";
import { raftService } from "../../../raft/raftRpcUtil/raftMethods.js";
import { RpcProvider } from "../../../rpc/rpcProvider.js";
import { RpcStatus } from "../../../rpc/status.js";
import { rejectCall } from "../../../rpc/stub.js";
import { encode } from "../../support/encoding.js";
import { eventually } from "../../support/eventually.js";
import { appendEntries, success } from "../core/harness.js";

/** Tests the detection of C++ and TypeScript peers over real sockets. */

const cleanups: (() => void)[] = [];

afterEach(() => {
  for (const end of cleanups.splice(0)) end();
});

function handshakeOf(me: number): NodeHandshake {
  return new NodeHandshake({ allowPlaintext: true, me });
}

/** Creates node 0's peer object for node 1. */
function peerAt(port: number, startMs: number): MaybeCppPeer {
  const rpc = { minBackoffMs: 1, maxBackoffMs: 5 };
  const raft = { peerCallTimeoutMs: 60_000 };
  const kind = new PeerKind(handshakeOf(0).credentialsFor(1), startMs);
  const options = { host: "127.0.0.1", port, rpc, raft, credentials: kind };
  const peer = new MaybeCppPeer(new CppRpcUtil(options), kind, {
    id: 1,
    policy: new CppPolicy(),
    canCppNodeApply: () => true,
  });
  cleanups.push(() => peer.close());
  return peer;
}

const heartbeat = appendEntries({ term: 7, from: 0 });

/** Sends a heartbeat and resolves to true if it gets a reply. */
function beat(peer: MaybeCppPeer): Promise<boolean> {
  return new Promise((resolve) =>
    peer.AppendEntries(heartbeat, (reply) => resolve(reply?.term === 7)),
  );
}

/** A fake C++ node that replies to AppendEntries in protocol v1 and ignores all other calls. */
class CppNode {
  /** Method names of the received requests, in order. */
  readonly requests: string[] = [];
  isMute = false;
  readonly #sockets = new Set<Socket>();
  #server: Server | null = null;

  async listen(port = 0): Promise<number> {
    const server = createServer((socket) => this.#serve(socket));
    this.#server = server;
    await new Promise<void>((resolve) => server.listen(port, "127.0.0.1", resolve));
    cleanups.push(() => this.die());
    return (server.address() as AddressInfo).port;
  }

  die(): void {
    this.#server?.close();
    this.cut();
  }

  cut(): void {
    for (const socket of this.#sockets) socket.resetAndDestroy();
  }

  #serve(socket: Socket): void {
    this.#sockets.add(socket);
    socket.on("error", () => {});
    socket.on("close", () => this.#sockets.delete(socket));
    socket.on("data", (frame) => {
      const method = /AppendEntries|RequestVote|Hello/.exec(frame.toString("latin1"))![0];
      this.requests.push(method);
      if (method !== "AppendEntries" || this.isMute) return;
      const reply = success(7);
      socket.write(encode(appendEntriesReplyCodec, reply as never));
    });
  }
}

test("a node that ignores the handshake gets Raft requests only after the startup grace period", async () => {
  const cppNode = new CppNode();
  const peer = peerAt(await cppNode.listen(), 200);
  await eventually("the handshake request", async () => cppNode.requests.length === 1);
  expect(await beat(peer)).toBe(false);
  expect(cppNode.requests).toEqual(["Hello"]);
  await eventually("a heartbeat reply", () => beat(peer));
  expect(cppNode.requests).toEqual(["Hello", "AppendEntries"]);
});

test("a new process at the same address is identified again and gets no requests meant for the old one", async () => {
  const cppNode = new CppNode();
  const port = await cppNode.listen();
  const peer = peerAt(port, 60_000);
  peer.onCppRequest();
  await eventually("a heartbeat reply", () => beat(peer));
  cppNode.die();
  await eventually("the disconnect to be detected", async () => !(await beat(peer)));
  const next = new CppNode();
  await next.listen(port);
  const isResponding = Array.from({ length: 20 }, () => beat(peer));
  await eventually("the handshake request", async () => next.requests.length > 0);
  expect(await Promise.all(isResponding)).not.toContain(true);
  expect(next.requests).toEqual(["Hello"]);
});

test("pending requests fail when the peer's process exits", async () => {
  const cppNode = new CppNode();
  const peer = peerAt(await cppNode.listen(), 60_000);
  peer.onCppRequest();
  await eventually("a heartbeat reply", () => beat(peer));
  cppNode.isMute = true;
  const log = { lastLogIndex: 0, lastLogTerm: 0, leadershipTransfer: false };
  const vote = { type: "RequestVote", term: 8, from: 0, preVote: false, ...log } as const;
  const isResponding = [beat(peer), new Promise((resolve) => peer.RequestVote(vote, resolve))];
  await eventually("the heartbeat", async () => cppNode.requests.length === 2);
  cppNode.cut();
  expect(await Promise.all(isResponding)).toEqual([false, null]);
  await eventually("the handshake request", async () => cppNode.requests.length === 3);
  expect(cppNode.requests.at(-1)).toBe("Hello");
});

test("a request that a C++ node drops fails long before the node would campaign", async () => {
  const cppNode = new CppNode();
  const peer = peerAt(await cppNode.listen(), 60_000);
  peer.onCppRequest();
  await eventually("a heartbeat reply", () => beat(peer));
  cppNode.isMute = true;
  // The regular peer call timeout is 60 s in this test.
  expect(await beat(peer)).toBe(false);
});

/** Starts a TypeScript node that replies to heartbeats on authenticated connections. */
async function startTypeScriptNode(): Promise<number> {
  const provider = new RpcProvider({});
  provider.notifyService(handshakeOf(1));
  provider.notifyService({
    descriptor: raftService,
    callMethod: (_method, controller, _request, done) => {
      if (controller.origin.principal !== undefined) done({ type: "AppendEntriesReply", term: 7 });
      else rejectCall(controller, done, RpcStatus.UNAUTHENTICATED, "not authenticated");
    },
  });
  cleanups.push(() => void provider.close(0));
  return (await provider.run("127.0.0.1", 0)).port;
}

test("a TypeScript node authenticates immediately and gets Raft requests", async () => {
  const peer = peerAt(await startTypeScriptNode(), 60_000);
  expect(await eventually("a heartbeat reply", () => beat(peer))).toBe(true);
});

test("a TypeScript node that was mistaken for a C++ node authenticates when it replies", async () => {
  const peer = peerAt(await startTypeScriptNode(), 60_000);
  // The request was forged, or was sent by the peer's previous process.
  peer.onCppRequest();
  expect(await eventually("a heartbeat reply", () => beat(peer))).toBe(true);
});
