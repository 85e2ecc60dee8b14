import { connect } from "node:net";
import { describe, expect, test } from "vitest";
import { silentLogger } from "../../../lib/logger.js";
import { nodeHandshakeMethods, raftRpc_Stub, raftRpcDescriptor } from "../../../proto/index.js";
import { firstMembers } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { NodeHandshake, NodeIdentity } from "../../../raft/handshake/nodeHandshake.js";
import type { NodeHandshakeOptions } from "../../../raft/handshake/nodeHello.js";
import { PeerDirectory } from "../../../raft/handshake/peerDirectory.js";
import {
  RpcProvider,
  RpcStatus,
  type MprpcChannel,
  type MprpcController,
  type RpcError,
  type RpcService,
  type UnaryChannel,
} from "../../../rpc/index.js";
import { callUnary } from "../../../rpc/stub.js";
import { openChannel, rawServer, RawSocket, serve } from "../../rpc/support.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";

function handshakeOf(me: number, more: Partial<NodeHandshakeOptions> = {}): NodeHandshake {
  return new NodeHandshake({ allowPlaintext: true, me, version: "1.2.3", ...more });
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

/** Starts node 1. */
async function startNode(hasHandshake = true): Promise<{ port: number; node: Listener }> {
  const node = new Listener();
  const { port } = await serve(hasHandshake ? [node, handshakeOf(1)] : [node]);
  return { port, node };
}

/** Connects to `port` as node `me`, expecting node `member` at the other end. */
async function call(port: number, me = 0, member = 1): Promise<string> {
  const credentials = handshakeOf(me).credentialsFor(member);
  return new raftRpc_Stub(openChannel(port, { credentials })).TimeoutNow({}).then(
    () => "answered",
    (error: unknown) => `${(error as RpcError).code}: ${(error as RpcError).message}`,
  );
}

test("a node authenticates with its member ID and its member key", async () => {
  const { port, node } = await startNode();
  const memberKey = MemberKey.generate();
  const credentials = handshakeOf(0, { memberKey }).credentialsFor(1);
  await new raftRpc_Stub(openChannel(port, { credentials })).TimeoutNow({});
  const identity = node.callers[0];
  expect(identity).toBeInstanceOf(NodeIdentity);
  expect(identity).toMatchObject({ member: 0, publicKey: memberKey.publicKey, privileged: true });
});

test("a probe gains no privileges, so the seed that it dials can't relay it to a member", async () => {
  const { port, node } = await startNode();
  const credentials = handshakeOf(0).credentialsFor(null, { onProbed: () => {} });
  await new raftRpc_Stub(openChannel(port, { credentials })).TimeoutNow({});
  expect(node.callers).toEqual([undefined]);
});

/** Passes the handshake on to `connection`, after `change` has altered the client's proof. */
function tamper(connection: UnaryChannel, change: (proof: object) => object): UnaryChannel {
  return {
    callMethod(method, controller, request, done) {
      const { Proof } = request as { Proof?: object };
      const sent = Proof === undefined ? request : { ...request, Proof: change(Proof) };
      connection.callMethod(method, controller, sent, done);
    },
  };
}

describe("the handshake rejects", () => {
  test("a node of another cluster, and both sides report both IDs", async () => {
    const warnings: string[] = [];
    const log = { ...silentLogger, warn: (_: unknown, text: string) => void warnings.push(text) };
    const ids = ["a", "b"].map((digit) => digit.repeat(32));
    const [client, server] = ids.map((clusterId, me) => {
      const members = firstMembers([0, 1].map((id) => ({ id, addresses: [] })));
      return handshakeOf(me, {
        log,
        directory: new PeerDirectory(me, { ...members, clusterId }),
      });
    });
    const why = `different clusters, ${ids.join(" and ")}`;
    expect(await connectNodes(client!, server!)).toContain(why);
    expect(warnings).toEqual([expect.stringContaining(why), expect.stringContaining(why)]);
  });

  test("an unencrypted connection unless both sides allow it", async () => {
    expect(await connectNodes(handshakeOf(0), new NodeHandshake({ me: 1 }))).toContain(
      "the server accepts only TLS",
    );
    expect(await connectNodes(new NodeHandshake({ me: 0 }), handshakeOf(1))).toContain(
      "the client accepts only TLS",
    );
  });

  test("a client with an invalid proof", async () => {
    const forged = tamper(await open(), (proof) => ({ ...proof, Signature: Buffer.alloc(64, 1) }));
    await expect(handshakeOf(0).credentialsFor(1).authenticate(forged)).rejects.toThrow(
      "the client failed to prove that it has its member key",
    );
  });

  test("a client that echoes the server's proof", async () => {
    const connection = await open();
    let echo = {};
    const recording: UnaryChannel = {
      callMethod: (method, controller, request, done) =>
        connection.callMethod(method, controller, request, (reply) => {
          echo = {
            Signature: (reply as { Proof?: { Signature: unknown } } | null)?.Proof?.Signature,
          };
          done(reply);
        }),
    };
    const forged = tamper(recording, (proof) => ({ ...proof, ...echo }));
    await expect(handshakeOf(0).credentialsFor(1).authenticate(forged)).rejects.toThrow(
      "the client failed to prove that it has its member key",
    );
  });

  test("a hello that was meant for another member, without answering it", async () => {
    const connection = await open();
    const replies: unknown[] = [];
    const relay: UnaryChannel = {
      callMethod: (method, controller, request, done) =>
        connection.callMethod(method, controller, request, (reply) => {
          replies.push(reply);
          done(reply);
        }),
    };
    await expect(handshakeOf(0).credentialsFor(2).authenticate(relay)).rejects.toThrow(
      "expected node 2",
    );
    expect(replies).toEqual([null]);
  });

  test.each([null, {}, { index: 1, nextId: 1, oldVoters: [], members: [null] }])(
    "a malformed member list: %j",
    async (list) => {
      const introduce = () => ({ addresses: [], members: { toJSON: () => list } as never });
      const client = handshakeOf(0, { introduce });
      expect(await connectNodes(client, handshakeOf(1))).toBe("malformed member list");
    },
  );

  test("a node with the same member number", async () => {
    const { port } = await startNode();
    expect(await call(port, 1, 1)).toContain("client and server are both node 1");
  });

  test("a server that is not the expected member", async () => {
    const { port, node } = await startNode();
    expect(await call(port, 0, 2)).toBe(
      `UNAUTHENTICATED: authenticating with 127.0.0.1:${port}: expected node 2 at this address but found node 1: check that all machines have the same config file or peers option`,
    );
    expect(node.callers).toEqual([]);
  });

  test("a server that is still joining, without blaming the config file", async () => {
    const { port } = await serve([new Listener(), handshakeOf(-1)]);
    expect(await call(port, 0, 3)).toMatch(/found a node that has no ID yet: .* check its log$/);
  });

  test("a server without a handshake", async () => {
    const { port, node } = await startNode(false);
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
          done({ ...(reply as object), Proof: { Signature: Buffer.alloc(32) } });
        });
      },
    });
    closeLater(() => provider.close(0));
    const { port } = await provider.run("127.0.0.1", 0);
    expect(await call(port)).toContain("failed to prove that it has its member key");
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
  return { handshake: handshakeOf(me, { raft, log }), shown, warnings };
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
    Buffer.concat(replies).includes("failed to prove that it has its member key"),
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
    const guess = { Proof: { Signature: Buffer.alloc(32) } };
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
    await expect(callUnary(connection, Prove, {})).rejects.toThrow(
      "proof received without a hello, or after the hello expired",
    );
    const large = { Hello: Buffer.alloc(2_000) };
    await expect(callUnary(await open(), Hello, large)).rejects.toThrow("exceeds 1024 bytes");
  });
});

test("a peer that never responds is logged, unless it may be a C++ node", async () => {
  const warnings: string[] = [];
  const log = { ...silentLogger, warn: (_: unknown, text: string) => void warnings.push(text) };
  const handshake = new NodeHandshake({ allowPlaintext: true, me: 0, log });
  const silent: UnaryChannel = {
    callMethod: (_method, controller, _request, done) => {
      controller.setFailed("no reply in time", RpcStatus.DEADLINE_EXCEEDED);
      done(null);
    },
  };
  for (const maybeCppNode of [true, false]) {
    const credentials = handshake.credentialsFor(maybeCppNode ? 1 : 2, { maybeCppNode });
    await expect(credentials.authenticate(silent)).rejects.toThrow("no reply in time");
  }
  expect(warnings).toEqual([expect.stringContaining("authentication with node 2 failed")]);
  expect(warnings[0]).not.toContain("commandCodec");
});

test.each([
  [undefined, "queue", 'the client runs "queue", and the server runs "kv"'],
  ["counter", "queue", 'the client runs "queue", and the server runs "counter"'],
])("a node that runs %s rejects a node that runs %s", async (server, client, reason) => {
  const { port } = await serve([new Listener(), handshakeOf(1, { application: server })]);
  const callAs = (me: number, application: string | undefined): Promise<unknown> => {
    const credentials = handshakeOf(me, { application }).credentialsFor(null);
    return new raftRpc_Stub(openChannel(port, { credentials })).TimeoutNow({});
  };
  for (const me of [0, -1]) await expect(callAs(me, client)).rejects.toThrow(reason);
  await callAs(0, server);
});
