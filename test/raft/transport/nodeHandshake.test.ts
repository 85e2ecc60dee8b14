import { connect } from "node:net";
import { describe, expect, test } from "vitest";
import { silentLogger } from "../../../lib/logger.js";
import type { ClusterKey } from "../../../raft/transport/clusterKey.js";
import { firstMembers } from "../../../raft/core/members.js";
import { PeerDirectory } from "../../../raft/transport/peerDirectory.js";
import { NodeHandshake, NodeIdentity } from "../../../raft/transport/nodeHandshake.js";
import type { NodeHandshakeOptions } from "../../../raft/transport/nodeHello.js";
import { nodeHandshakeMethods, raftRpc_Stub, raftRpcDescriptor } from "../../../proto/index.js";
import {
  RpcProvider,
  RpcStatus,
  type MprpcChannel,
  type MprpcController,
  type RpcError,
  type RpcService,
  type UnaryChannel,
} from "../../../rpc/index.js";
import { callUnary } from "../../../rpc/api/stub.js";
import { eventually } from "../../support/eventually.js";
import { newClusterKey } from "../../support/testKey.js";
import { openChannel, rawServer, RawSocket, serve } from "../../rpc/support.js";
import { closeLater } from "../../support/cleanup.js";

const key = await newClusterKey();
const otherKey = await newClusterKey();

function handshakeOf(
  me: number,
  its: ClusterKey = key,
  more: Pick<NodeHandshakeOptions, "raft" | "log" | "directory"> = {},
): NodeHandshake {
  const nodeId = Buffer.alloc(16, me);
  return new NodeHandshake({ key: its, me, nodeId, version: "1.2.3", ...more });
}

/** A Raft service stub that records its callers. */
class Listener implements RpcService {
  readonly descriptor = raftRpcDescriptor;
  readonly callers: unknown[] = [];

  callMethod(_: unknown, { origin }: MprpcController, __: unknown, done: (reply: object) => void) {
    this.callers.push(origin.principal);
    done({});
  }
}

/** Starts node 1 with the given cluster key. */
async function startNode(its: ClusterKey | null = key): Promise<{ port: number; node: Listener }> {
  const node = new Listener();
  const { port } = await serve(its === null ? [node] : [node, handshakeOf(1, its)]);
  return { port, node };
}

/** Connects to `port` as node `me`, expecting node `member` at the other end. */
async function call(port: number, me = 0, member = 1, its: ClusterKey = key): Promise<string> {
  const credentials = handshakeOf(me, its).credentialsFor(member);
  return new raftRpc_Stub(openChannel(port, { credentials })).TimeoutNow({}).then(
    () => "answered",
    (error: unknown) => `${(error as RpcError).code}: ${(error as RpcError).message}`,
  );
}

test("a node authenticates with its member number, its id and its version", async () => {
  const { port, node } = await startNode();
  expect(await call(port)).toBe("answered");
  const identity = node.callers[0];
  expect(identity).toBeInstanceOf(NodeIdentity);
  expect(identity).toMatchObject({
    clusterId: key.clusterId.toString("hex"),
    nodeId: "00".repeat(16),
    member: 0,
    version: "1.2.3",
    privileged: true,
  });
});

describe("the handshake rejects", () => {
  test("a node of another cluster", async () => {
    const { port, node } = await startNode();
    expect(await call(port, 0, 1, otherKey)).toContain("different clusters");
    expect(node.callers).toEqual([]);
  });

  test("a node with another key", async () => {
    const { port } = await startNode();
    const secondKey = await newClusterKey(key);
    expect(await call(port, 0, 1, secondKey)).toContain("different keys");
  });

  test("a node with the same member number", async () => {
    const { port } = await startNode();
    expect(await call(port, 1, 1)).toContain("client and server are both node 1");
  });

  test("a server that is not the expected member", async () => {
    const { port, node } = await startNode();
    expect(await call(port, 0, 2)).toBe(
      `UNAUTHENTICATED: authenticating with 127.0.0.1:${port}: expected node 2 at this address but found node 1: check that all machines have the same config file`,
    );
    expect(node.callers).toEqual([]);
  });

  test("a server without a key", async () => {
    const { port, node } = await startNode(null);
    expect(await call(port)).toContain("UNAUTHENTICATED");
    expect(node.callers).toEqual([]);
  });

  test("a server with an invalid proof, without sending it the client's proof", async () => {
    const provider = new RpcProvider();
    const seen: string[] = [];
    const real = handshakeOf(1);
    provider.notifyService({
      descriptor: real.descriptor,
      callMethod: (method, controller, request, done) => {
        seen.push(method.name);
        real.callMethod(method, controller, request, (reply) => {
          done({ ...(reply as object), Proof: Buffer.alloc(32) });
        });
      },
    });
    closeLater(() => provider.close(0));
    const { port } = await provider.run("127.0.0.1", 0);
    expect(await call(port)).toContain("failed to prove that it has the cluster key");
    expect(seen).toEqual(["Hello"]);
  });
});

/** Creates a node whose binary supports `knownVersion`, in a cluster at `clusterVersion`. */
function nodeWith(me: number, clusterVersion: number, knownVersion: number) {
  const shown: [member: number, version: number][] = [];
  const warnings: string[] = [];
  const raft = {
    clusterVersion,
    knownVersion,
    setSupportedVersion: (member: number, version: number) => void shown.push([member, version]),
    nodeConnected: () => {},
  };
  const log = { ...silentLogger, warn: (_: unknown, text: string) => void warnings.push(text) };
  return { handshake: handshakeOf(me, key, { raft, log }), shown, warnings };
}

/** Connects `client` to `server`, which is node 1. */
async function connectNodes(client: NodeHandshake, server: NodeHandshake): Promise<string> {
  const { channel } = await serve([server]);
  const authenticated = client.credentialsFor(1).authenticate(channel);
  return authenticated.then(
    () => "authenticated",
    (error: unknown) => (error as RpcError).message,
  );
}

describe("cluster version", () => {
  test("a connecting node learns which versions the peer's binary supports", async () => {
    const client = nodeWith(0, 1, 3);
    const newServer = nodeWith(1, 1, 2);
    expect(await connectNodes(client.handshake, newServer.handshake)).toBe("authenticated");
    expect(await connectNodes(client.handshake, nodeWith(1, 1, 1).handshake)).toBe("authenticated");
    expect(client.shown).toEqual([
      [1, 2],
      [1, 1],
    ]);
    // Node 1 sends its requests to node 0 over a separate connection.
    expect(newServer.shown).toEqual([]);
  });

  test("a node with an outdated binary is rejected, and both sides report why", async () => {
    const client = nodeWith(0, 1, 1);
    const server = nodeWith(1, 2, 2);
    const why = "the cluster version is 2, but the client supports only up to 1: upgrade";
    expect(await connectNodes(client.handshake, server.handshake)).toMatch(why);
    expect(server.warnings).toEqual([expect.stringContaining(why)]);
    expect(client.warnings).toEqual([expect.stringContaining(why)]);
  });

  test("a node does not connect to a peer with an outdated binary", async () => {
    const client = nodeWith(0, 2, 2);
    const why = "the cluster version is 2, but the server supports only up to 1: upgrade";
    expect(await connectNodes(client.handshake, nodeWith(1, 1, 1).handshake)).toMatch(why);
    expect(client.shown).toEqual([]);
    expect(client.warnings).toEqual([expect.stringContaining(why)]);
  });
});

test("a connecting node advertises its current addresses", async () => {
  const members = firstMembers([0, 1].map((id) => ({ id, addresses: [`n${id}:1`] })));
  const [client, server] = [0, 1].map((id) => new PeerDirectory(id, members, [`moved${id}:1`]));
  const moved: number[] = [];
  for (const peerDirectory of [client!, server!])
    peerDirectory.onMoved = (member) => moved.push(member);
  const connected = connectNodes(
    handshakeOf(0, key, { directory: client }),
    handshakeOf(1, key, { directory: server }),
  );
  expect(await connected).toBe("authenticated");
  // The client has just reached the server, so it needs no address update.
  expect(moved).toEqual([0]);
  expect([server!.getAdvertisedAddresses(0), client!.getAdvertisedAddresses(1)]).toEqual([
    ["moved0:1"],
    ["moved1:1"],
  ]);
});

/** Connects a node configured with `client` members to one configured with `server` members. */
function connectWith(client: number, server: number): Promise<string> {
  const [first, second] = [client, server].map((count, me) => {
    const members = Array.from({ length: count }, (_, id) => ({ id, addresses: [`n${id}:1`] }));
    return handshakeOf(me, key, { directory: new PeerDirectory(me, firstMembers(members), []) });
  });
  return connectNodes(first!, second!);
}

test("nodes of a new cluster must have the same member list, to prevent split brain", async () => {
  expect(await connectWith(3, 3)).toBe("authenticated");
  const rejection =
    "the config files differ: the client lists nodes 0, 1, 2, the server lists 0, 1, 2, 3, 4";
  expect(await connectWith(3, 5)).toContain(rejection);
  expect(await connectWith(5, 3)).toContain("the client lists nodes 0, 1, 2, 3, 4");
});

/** Starts a proxy that records what the client sends. */
async function startWiretap(port: number): Promise<{ port: number; heard: Buffer[] }> {
  const heard: Buffer[] = [];
  const wiretap = await rawServer(({ socket }) => {
    const upstream = new RawSocket(connect({ host: "127.0.0.1", port }));
    socket.on("data", (chunk: Buffer) => heard.push(chunk));
    socket.pipe(upstream.socket).pipe(socket);
  });
  return { port: wiretap.port, heard };
}

test("a replayed handshake does not authenticate another connection", async () => {
  const { port, node } = await startNode();
  const tap = await startWiretap(port);
  expect(await call(tap.port)).toBe("answered");
  expect(node.callers.length).toBe(1);
  const thief = connect({ host: "127.0.0.1", port });
  closeLater(() => thief.destroy());
  const replies: Buffer[] = [];
  thief.on("data", (chunk: Buffer) => replies.push(chunk));
  // Replay the hello, the proof and the call.
  for (const chunk of tap.heard) thief.write(chunk);
  await eventually("the call arrives", async () => node.callers.length === 2);
  expect(node.callers[1]).toBeUndefined();
  await eventually("a rejection", async () =>
    Buffer.concat(replies).includes("invalid cluster key proof"),
  );
});

/** Opens an attacker's connection. */
async function open(): Promise<MprpcChannel> {
  return openChannel((await startNode()).port);
}

describe("a connection allows", () => {
  const { Hello, Prove } = nodeHandshakeMethods;
  const honest = handshakeOf(0).credentialsFor(1);

  test("only one handshake, even after a failed one", async () => {
    const connection = await open();
    const rubbish = { Hello: Buffer.from("rubbish") };
    await expect(callUnary(connection, Hello, rubbish)).rejects.toThrow("failed to decode");
    await expect(honest.authenticate(connection)).rejects.toThrow(
      "handshake already attempted on this connection",
    );
  });

  test("only one proof", async () => {
    const connection = await open();
    const guess = { Proof: Buffer.alloc(32) };
    const guessFirst: UnaryChannel = {
      callMethod: (method, controller, request, done) => {
        const go = (): void => connection.callMethod(method, controller, request, done);
        if (method.name === "Prove") callUnary(connection, Prove, guess).then(go, go);
        else go();
      },
    };
    await expect(honest.authenticate(guessFirst)).rejects.toThrow(
      "proof received without a hello, or after the hello expired",
    );
  });

  test("no proof without a hello, and no oversized hello", async () => {
    const connection = await open();
    await expect(callUnary(connection, Prove, { Proof: Buffer.alloc(32) })).rejects.toThrow(
      "proof received without a hello, or after the hello expired",
    );
    const large = { Hello: Buffer.alloc(2_000) };
    await expect(callUnary(await open(), Hello, large)).rejects.toThrow("exceeds 1024 bytes");
  });
});

test("a peer that never responds is logged, unless it may be a C++ node", async () => {
  const warnings: string[] = [];
  const log = { ...silentLogger, warn: (_: unknown, text: string) => void warnings.push(text) };
  const handshake = new NodeHandshake({ key, me: 0, nodeId: Buffer.alloc(16), log });
  const silent: UnaryChannel = {
    callMethod: (_method, controller, _request, done) => {
      controller.setFailed("no reply in time", RpcStatus.DEADLINE_EXCEEDED);
      done(null);
    },
  };
  for (const maybeOriginal of [true, false]) {
    const credentials = handshake.credentialsFor(maybeOriginal ? 1 : 2, maybeOriginal);
    await expect(credentials.authenticate(silent)).rejects.toThrow("no reply in time");
  }
  expect(warnings).toEqual([expect.stringContaining("authentication with node 2 failed")]);
});
