import { silentLogger } from "../../lib/logger.js";
import { nodeHandshakeMethods, NodeHelloCodec } from "../../proto/index.js";
import type { ChannelCredentials } from "../../rpc/api/authentication.js";
import type { UnaryChannel } from "../../rpc/api/service.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { callUnary } from "../../rpc/api/stub.js";
import type { CallOptions } from "../../rpc/mprpcController.js";
import { ThrottledLog } from "./throttledLog.js";
import {
  checkVersion,
  encodeHello,
  getClusterKey,
  noIntroduction,
  type NodeHandshakeOptions,
} from "./nodeHello.js";

/** The client side of the handshake with one peer. */
export class NodeCredentials implements ChannelCredentials {
  readonly #options: NodeHandshakeOptions;
  readonly #member: number | null;
  readonly #maybeCppNode: boolean;
  readonly #warnings: ThrottledLog;

  constructor(options: NodeHandshakeOptions, member: number | null, maybeCppNode: boolean) {
    this.#options = options;
    this.#member = member;
    this.#maybeCppNode = maybeCppNode;
    const log = options.log ?? silentLogger;
    this.#warnings = new ThrottledLog((fields, text) => log.warn(fields, text));
  }

  /** @param options applied to each of the two handshake calls. */
  async authenticate(connection: UnaryChannel, options: CallOptions = {}): Promise<void> {
    try {
      await this.#handshake(connection, options);
    } catch (error) {
      this.#logFailure(error);
      throw error;
    }
  }

  async #handshake(connection: UnaryChannel, options: CallOptions): Promise<void> {
    const { raft, dataLimit, directory } = this.#options;
    const key = getClusterKey(this.#options);
    const clientHello = encodeHello(this.#options, key, key.keyId);
    const { Hello, Proof } = await callUnary(
      connection,
      nodeHandshakeMethods.Hello,
      { Hello: clientHello },
      options,
    );
    const hellos = [clientHello, Uint8Array.from(Hello)] as const;
    if (!key.verifyProof(Proof, "server", key.keyId, hellos))
      throw unauthenticatedError("the server failed to prove that it has the cluster key");
    const hello = NodeHelloCodec.decode(hellos[1]);
    const member = hello.Member - 1;
    if (this.#member !== null && member !== this.#member) {
      const text = `expected node ${this.#member} at this address but found node ${member}: check that all machines have the same config file`;
      throw unauthenticatedError(text);
    }
    const tooOld = checkVersion("server", hello, this.#options);
    if (tooOld !== null) throw unauthenticatedError(tooOld);
    // Raft requests use this connection only after the handshake, so this version applies to all of them.
    raft?.setSupportedVersion(member, hello.KnownVersion);
    if (hello.MaxDataBytes > 0) dataLimit?.setMemberLimit(member, hello.MaxDataBytes);
    const proof = key.prove("client", key.keyId, hellos);
    const introduction = await callUnary(
      connection,
      nodeHandshakeMethods.Prove,
      { Proof: proof, ...(directory?.introduction ?? noIntroduction) },
      options,
    );
    if (directory === undefined) return;
    // If this connection already targets that member, there is no need to reconnect.
    if (directory.handleIntroduction(member, introduction) && this.#member === null)
      directory.onMoved(member);
    if (directory.isRemoved) throw unauthenticatedError("this node was removed from the cluster");
  }

  /** Logs authentication failures, which need a configuration change, but not transient connection errors. */
  #logFailure(error: unknown): void {
    if (!(error instanceof RpcError)) return;
    const { status, message } = error;
    if (status === RpcStatus.UNAVAILABLE || status === RpcStatus.CANCELLED) return;
    const timedOut = status === RpcStatus.DEADLINE_EXCEEDED;
    if (timedOut && this.#maybeCppNode) return;
    const hint = timedOut ? "; if the peer is a C++ node, set commandCodec=boost" : "";
    const node = this.#member;
    const who = node === null ? "a node" : `node ${node}`;
    this.#warnings.add({ node }, `authentication with ${who} failed: ${message}${hint}`);
  }
}

function unauthenticatedError(text: string): RpcError {
  return new RpcError(RpcStatus.UNAUTHENTICATED, text);
}
