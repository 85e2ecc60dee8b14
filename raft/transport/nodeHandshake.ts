import { toHex } from "../../lib/bytes.js";
import { silentLogger, type Logger } from "../../lib/logger.js";
import { nodeHandshake, NodeHelloCodec, type raftRpcProctoc } from "../../proto/index.js";
import type { Principal } from "../../rpc/api/peerIdentity.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import { getCertificateNodeIds } from "../../rpc/tls/tlsDirectory.js";
import type { ClusterKey } from "./clusterKey.js";
import { ThrottledLog } from "./throttledLog.js";
import { NodeCredentials } from "./nodeCredentials.js";
import {
  checkVersion,
  encodeHello,
  getClusterKey,
  noIntroduction,
  protocolVersion,
  randomBytesCount,
  type NodeHandshakeOptions,
  type NodeHello,
} from "./nodeHello.js";

/** Size limit for a hello, which the server buffers while the client is still unauthenticated. */
const maxHelloBytes = 1024;
/** Maximum time between the hello reply and the client's proof. */
const maxProofMs = 5_000;

/** A node that has authenticated on a connection. */
export class NodeIdentity implements Principal {
  /** The hex-encoded cluster ID. */
  readonly clusterId: string;
  /** Identifies the node's data directory. */
  readonly nodeId: string;
  /** The node's current or former member ID, or -1 if it has never been a member. */
  readonly member: number;
  /** The node's software version. */
  readonly version: string;
  readonly #isMember: () => boolean;

  /** @param isMember implements the `isMember` getter. */
  constructor(
    hello: Pick<NodeHello, "ClusterId" | "NodeId" | "Member" | "Version">,
    isMember = () => true,
  ) {
    this.clusterId = toHex(hello.ClusterId);
    this.nodeId = toHex(hello.NodeId);
    this.member = hello.Member - 1;
    this.version = hello.Version;
    this.#isMember = isMember;
  }

  /**
   * False if the node has not been added yet or has been removed. Evaluated on each access, because membership, keys
   * and certificates can change while the connection is open.
   */
  get isMember(): boolean {
    return this.#isMember();
  }

  get privileged(): boolean {
    return this.isMember;
  }
}

/** Server-side handshake state between the hello and the proof. */
interface Challenge {
  readonly key: ClusterKey;
  readonly client: NodeHello;
  readonly hellos: readonly [Uint8Array, Uint8Array];
  readonly until: number;
}

/**
 * Mutual authentication between nodes. On every new connection, both nodes prove possession of the cluster key without
 * sending it. A proof covers both hello messages, each with a 32-byte nonce, so it cannot be replayed on another
 * connection.
 *
 *     client ── client hello ───────────► server
 *            ◄─ server hello and proof ──
 *            ── client proof ───────────►        the client is now authenticated
 *
 * This class is the server side; `credentialsFor` provides the client side. The handshake does not protect later
 * messages from an active man-in-the-middle attacker. Use TLS for that.
 */
export class NodeHandshake extends nodeHandshake {
  readonly authenticates = true;
  readonly #options: NodeHandshakeOptions;
  readonly #log: Logger;
  readonly #warnings: ThrottledLog;
  /** Per connection; null once consumed, because each connection gets only one handshake. */
  readonly #challenges = new WeakMap<CallOrigin, Challenge | null>();

  constructor(options: NodeHandshakeOptions) {
    super();
    this.#options = options;
    this.#log = options.log ?? silentLogger;
    this.#warnings = new ThrottledLog((fields, text) => this.#log.warn(fields, text));
  }

  /**
   * Returns credentials for a channel that accepts only node `member`, or any node if it is null.
   * @param maybeCppNode suppresses the timeout warning, because C++ nodes never respond to the handshake.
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
      return this.#reject(controller, "handshake already attempted on this connection");
    this.#challenges.set(origin, null);
    if (Hello.length > maxHelloBytes)
      return this.#reject(controller, `hello message exceeds ${maxHelloBytes} bytes`);
    const key = getClusterKey(this.#options);
    // Copy `Hello`: it is a view of the receive buffer, which will be reused.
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
      return this.#reject(controller, "proof received without a hello, or after the hello expired");
    const { key, client, hellos } = challenge;
    if (!key.verifyProof(args.Proof, "client", client.KeyId, hellos))
      return this.#reject(controller, "invalid cluster key proof");
    const { raft, directory } = this.#options;
    const mismatch = directory?.describeConfigMismatch(args) ?? null;
    if (mismatch !== null) return this.#reject(controller, mismatch);
    const identity = new NodeIdentity(client, this.#createMembershipCheck(client, origin));
    origin.authenticate?.(identity);
    const { member: node, nodeId, version } = identity;
    const fields = { node, nodeId, version, peer: origin.peer };
    if (identity.isMember) {
      if (directory?.handleIntroduction(node, args) === true) directory.onMoved(node);
      this.#log.info(fields, `node ${node} connected`);
      raft?.nodeConnected(node);
    } else {
      this.#log.info(fields, "non-member node connected");
      if (directory?.mayHaveLostMembers === true) directory.handleIntroduction(node, args);
      // Reject explicitly, so that a node whose config file lists extra members gets an error instead of hanging.
      if (node >= 0 && directory?.isAlone === true) this.#reject(controller, unknownMember(node));
    }
    return directory?.introduction ?? noIntroduction;
  }

  /** @throws RpcError if the client does not belong to this cluster. */
  #readHello(bytes: Uint8Array, key: ClusterKey, controller: MprpcController): NodeHello {
    let hello: NodeHello;
    try {
      hello = NodeHelloCodec.decode(bytes);
    } catch {
      return this.#reject(controller, "failed to decode hello message");
    }
    if (hello.Protocol !== protocolVersion) {
      const text = `handshake version mismatch: client ${hello.Protocol}, server ${protocolVersion}`;
      return this.#reject(controller, text);
    }
    if (!key.clusterId.equals(hello.ClusterId)) {
      return this.#reject(
        controller,
        "client and server belong to different clusters: their cluster keys have different IDs",
      );
    }
    if (!key.has(hello.KeyId)) {
      return this.#reject(controller, "client and server have different keys for the same cluster");
    }
    if (hello.Random.length !== randomBytesCount) {
      return this.#reject(
        controller,
        `hello message must contain ${randomBytesCount} random bytes`,
      );
    }
    if (hello.Member > 0) this.#checkMember(hello, controller);
    const tooOld = checkVersion("client", hello, this.#options);
    if (tooOld !== null) return this.#reject(controller, tooOld);
    return hello;
  }

  /**
   * Rejects a client whose claimed member ID is invalid. A removed member may authenticate, so that it learns of its
   * removal from the member list. Unknown members are allowed if this node may have lost its own list.
   */
  #checkMember(hello: NodeHello, controller: MprpcController): void {
    const { me, directory } = this.#options;
    const member = hello.Member - 1;
    if (member === me) this.#reject(controller, `client and server are both node ${me}`);
    if (directory?.wasRemoved(member) === true) return;
    const untrusted = controller.origin.identity?.authorizationError;
    if (directory !== undefined && untrusted !== undefined) {
      const clock = `current time on node ${me}: ${new Date().toISOString()}`;
      this.#reject(controller, `client certificate is not trusted: ${untrusted} (${clock})`);
    }
    if (directory?.mayHaveLostMembers === true) return;
    if (directory !== undefined && directory.find(member) === undefined)
      this.#reject(controller, unknownMember(member));
    if (this.#createMembershipCheck(hello, controller.origin)()) return;
    const text = `client certificate does not belong to node ${member}: see "mprpc member list"`;
    this.#reject(controller, text);
  }

  /**
   * Returns a function that checks whether the client at `origin` is the member that it claims to be. Its key must
   * still be valid and, over TLS, it must present that member's certificate.
   */
  #createMembershipCheck({ Member, KeyId }: NodeHello, origin: CallOrigin): () => boolean {
    const { directory } = this.#options;
    const ids = getCertificateNodeIds(origin.identity);
    // This check runs on every Raft request, and the key ID lookup would dominate its cost, so the result is cached
    // until the cluster key changes.
    let searched: ClusterKey | null = null;
    let isFound = false;
    return () => {
      const key = getClusterKey(this.#options);
      if (key !== searched) {
        searched = key;
        isFound = key.has(KeyId);
      }
      if (Member === 0 || !isFound) return false;
      if (directory === undefined) return true;
      if (origin.encrypted !== true) return directory.find(Member - 1) !== undefined;
      return ids.includes(directory.getCertificateId(Member - 1) ?? "none");
    };
  }

  #reject({ origin }: MprpcController, reason: string): never {
    this.#warnings.add({ peer: origin.peer }, `rejected peer handshake: ${reason}`);
    throw new RpcError(RpcStatus.UNAUTHENTICATED, reason);
  }
}

function unknownMember(member: number): string {
  return `node ${member} is not a known member: add a new node with "mprpc server --join"`;
}
