import { hexOf } from "../../lib/bytes.js";
import { silentLogger, type Logger } from "../../lib/logger.js";
import { nodeHandshake, NodeHelloCodec, type raftRpcProctoc } from "../../proto/index.js";
import type { Principal } from "../../rpc/api/peerIdentity.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { nodeIdsIn } from "../../rpc/tls/tlsFolder.js";
import type { ClusterKey } from "./clusterKey.js";
import { Complaints } from "./complaints.js";
import { NodeCredentials } from "./nodeCredentials.js";
import {
  checkVersion,
  encodeHello,
  keyOf,
  noIntroduction,
  protocolVersion,
  randomBytesCount,
  type NodeHandshakeOptions,
  type NodeHello,
} from "./nodeHello.js";

/** The largest hello. A server keeps the hello of an unknown client until the proof comes. */
const maxHelloBytes = 1024;
/** The longest time from the reply to a hello to the proof. */
const maxProofMs = 5_000;

/** A node that has authenticated on a connection. */
export class NodeIdentity implements Principal {
  /** In hexadecimal digits, like `nodeId`. */
  readonly clusterId: string;
  /** Names the node's data directory. */
  readonly nodeId: string;
  /** The id of the member that this node is, or was; -1 if it has never been one. */
  readonly member: number;
  /** The version of the node's software. */
  readonly version: string;
  readonly #isMember: () => boolean;

  /** @param isMember see the getter of this name. */
  constructor(
    hello: Pick<NodeHello, "ClusterId" | "NodeId" | "Member" | "Version">,
    isMember = () => true,
  ) {
    this.clusterId = hexOf(hello.ClusterId);
    this.nodeId = hexOf(hello.NodeId);
    this.member = hello.Member - 1;
    this.version = hello.Version;
    this.#isMember = isMember;
  }

  /**
   * False for a node that is no member yet, or none any more. That may change while its connection is open, and
   * so may the keys and certificates that are valid.
   */
  get isMember(): boolean {
    return this.#isMember();
  }

  get privileged(): boolean {
    return this.isMember;
  }
}

/** What the server remembers of a hello until the proof comes. */
interface Challenge {
  readonly key: ClusterKey;
  readonly client: NodeHello;
  readonly hellos: readonly [Uint8Array, Uint8Array];
  readonly until: number;
}

/**
 * How the nodes of a cluster authenticate. On every new connection, both nodes prove that they have the
 * cluster key, without sending it. A proof covers both hellos with 32 random bytes each, so it is valid for
 * one connection only.
 *
 *     client ── the client's hello ─────────► server
 *            ◄─ the server's hello and proof ─
 *            ── the client's proof ─────────►        now the client has authenticated
 *
 * This class is the service on the server's side; `credentialsFor` is for the client's side. The handshake
 * does not protect later messages from somebody who can change packets on the network. TLS does.
 */
export class NodeHandshake extends nodeHandshake {
  readonly authenticates = true;
  readonly #options: NodeHandshakeOptions;
  readonly #log: Logger;
  readonly #complaints: Complaints;
  /** By connection; null once the challenge was used. There is one handshake on each connection. */
  readonly #challenges = new WeakMap<CallOrigin, Challenge | null>();

  constructor(options: NodeHandshakeOptions) {
    super();
    this.#options = options;
    this.#log = options.log ?? silentLogger;
    this.#complaints = new Complaints((fields, text) => this.#log.warn(fields, text));
  }

  /**
   * Credentials for a channel to the node `member`. The channel refuses any other node; null: any node will do.
   * @param maybeCppNode The node may be a C++ node, which never answers; that is not logged then.
   */
  credentialsFor(member: number | null, maybeCppNode = false): NodeCredentials {
    return new NodeCredentials(this.#options, member, maybeCppNode);
  }

  override Hello(
    { Hello }: raftRpcProctoc.HelloArgs,
    controller: MprpcController,
  ): raftRpcProctoc.HelloReply.$Properties {
    const { origin } = controller;
    if (this.#challenges.has(origin))
      return this.#refuse(controller, "there was a handshake on this connection before");
    this.#challenges.set(origin, null);
    if (Hello.length > maxHelloBytes)
      return this.#refuse(controller, `a hello may have at most ${maxHelloBytes} bytes`);
    const key = keyOf(this.#options);
    // `Hello` is a view of the receive buffer, which will be used again.
    const clientHello = Uint8Array.from(Hello);
    const client = this.#readHello(clientHello, key, controller);
    const hellos = [clientHello, encodeHello(this.#options, key)] as const;
    this.#challenges.set(origin, { key, client, hellos, until: performance.now() + maxProofMs });
    return { Hello: hellos[1], Proof: key.prove("server", client.KeyId, hellos) };
  }

  override Prove(
    args: raftRpcProctoc.ProveArgs,
    controller: MprpcController,
  ): raftRpcProctoc.ProveReply.$Properties {
    const { origin } = controller;
    const challenge = this.#challenges.get(origin) ?? null;
    this.#challenges.set(origin, null);
    if (challenge === null || performance.now() > challenge.until)
      return this.#refuse(controller, "no hello came shortly before the proof");
    const { key, client, hellos } = challenge;
    if (!key.isProof(args.Proof, "client", client.KeyId, hellos))
      return this.#refuse(controller, "the proof is wrong");
    const { raft, book } = this.#options;
    const otherList = book?.describeConfigMismatch(args) ?? null;
    if (otherList !== null) return this.#refuse(controller, otherList);
    const identity = new NodeIdentity(client, this.#membershipOf(client, origin));
    origin.authenticate?.(identity);
    const { member: node, nodeId, version } = identity;
    const fields = { node, nodeId, version, peer: origin.peer };
    if (identity.isMember) {
      if (book?.met(node, args) === true) book.onMoved(node);
      this.#log.info(fields, `node ${node} has connected`);
      raft?.nodeConnected(node);
    } else {
      this.#log.info(fields, "a node has connected that is no member");
      if (book?.maybeForgotMembers === true) book.met(node, args);
      // Without this answer, a node with a longer node list would wait for the others, and not say why.
      if (node >= 0 && book?.isAlone === true) this.#refuse(controller, unknownMember(node));
    }
    return book?.introduction ?? noIntroduction;
  }

  /** @throws RpcError if the client can't belong to this cluster. */
  #readHello(bytes: Uint8Array, key: ClusterKey, controller: MprpcController): NodeHello {
    let hello: NodeHello;
    try {
      hello = NodeHelloCodec.decode(bytes);
    } catch {
      return this.#refuse(controller, "the hello can't be decoded");
    }
    if (hello.Protocol !== protocolVersion) {
      const text = `the client's handshake has version ${hello.Protocol}, the server's ${protocolVersion}`;
      return this.#refuse(controller, text);
    }
    if (!key.clusterId.equals(hello.ClusterId)) {
      return this.#refuse(
        controller,
        "client and server are of different clusters: their cluster keys have different ids",
      );
    }
    if (!key.has(hello.KeyId)) {
      return this.#refuse(controller, "client and server have different keys of the same cluster");
    }
    if (hello.Random.length !== randomBytesCount) {
      return this.#refuse(controller, `a hello needs ${randomBytesCount} random bytes`);
    }
    if (hello.Member > 0) this.#checkMember(hello, controller);
    const tooOld = checkVersion("client", hello, this.#options);
    if (tooOld !== null) return this.#refuse(controller, tooOld);
    return hello;
  }

  /**
   * Refuses a client that can't be the member that it claims to be. A member that was removed may authenticate: it
   * gets the members, and so finds out. If this node may have forgotten members, it is the one that has to find out.
   */
  #checkMember(hello: NodeHello, controller: MprpcController): void {
    const { me, book } = this.#options;
    const member = hello.Member - 1;
    if (member === me) this.#refuse(controller, `client and server are both node ${me}`);
    if (book?.wasRemoved(member) === true) return;
    const untrusted = controller.origin.identity?.authorizationError;
    if (book !== undefined && untrusted !== undefined) {
      const clock = `the clock of node ${me} shows ${new Date().toISOString()}`;
      this.#refuse(controller, `the client's certificate is not trusted: ${untrusted} (${clock})`);
    }
    if (book?.maybeForgotMembers === true) return;
    if (book !== undefined && book.find(member) === undefined)
      this.#refuse(controller, unknownMember(member));
    if (this.#membershipOf(hello, controller.origin)()) return;
    const text = `the client's certificate is not that of node ${member}: see "mprpc member list"`;
    this.#refuse(controller, text);
  }

  /**
   * Tells whether the client at `origin` is the member that it claims to be. Its key must be valid, and over TLS it
   * must have the certificate of this member.
   */
  #membershipOf({ Member, KeyId }: NodeHello, origin: CallOrigin): () => boolean {
    const { book } = this.#options;
    const ids = nodeIdsIn(origin.identity);
    // This check runs for every Raft request, and looking up the key id would be its slowest part. So the result is
    // kept until the cluster key changes.
    let searched: ClusterKey | null = null;
    let isFound = false;
    return () => {
      const key = keyOf(this.#options);
      if (key !== searched) {
        searched = key;
        isFound = key.has(KeyId);
      }
      if (Member === 0 || !isFound) return false;
      if (book === undefined) return true;
      if (origin.encrypted !== true) return book.find(Member - 1) !== undefined;
      return ids.includes(book.certificateIdOf(Member - 1) ?? "none");
    };
  }

  #refuse({ origin }: MprpcController, reason: string): never {
    this.#complaints.add({ peer: origin.peer }, `refused a node: ${reason}`);
    throw new RpcError(RpcStatus.UNAUTHENTICATED, reason);
  }
}

function unknownMember(member: number): string {
  return `node ${member} is not known here, or not yet: a new node joins with "mprpc server --join"`;
}
