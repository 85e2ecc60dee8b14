import { formatAddress } from "../../lib/address.js";
import { noBytes } from "../../lib/bytes.js";
import type { ClerkEnvironment, Timer } from "../../lib/environment.js";
import { LinkedList } from "../../lib/linkedList.js";
import { Outcome } from "../../proto/keyValue.js";
import { maxTransferMs } from "../../rpc/options.js";
import { RpcStatus } from "../../rpc/status.js";
import { V1Stub } from "../cpp/v1Stub.js";
import type { ClerkOptions } from "../options.js";
import {
  notLeader,
  type Attempt,
  type AttemptDone,
  type AttemptFailure,
  type NodeCalls,
  type NodeReply,
  type ServerNode,
} from "./serverNode.js";

/** A node's network address. */
export interface ClerkNode {
  /** A host name or an IP address. */
  readonly host: string;
  /** The node's RPC port, from 1 to 65535. */
  readonly port: number;
}

export interface EndpointConfig {
  readonly options: ClerkOptions;
  readonly environment: ClerkEnvironment;
  readonly connect: (address: ClerkNode, endpoint: Endpoint) => ServerNode;
  /** Called at growing intervals while calls are waiting and none gets a reply. */
  readonly onSilence: (endpoint: Endpoint) => void;
  /** The last step of a negotiation, unless it has found a C++ node. Returns null if there is nothing to check. */
  readonly checkCluster: (endpoint: Endpoint) => Promise<AttemptFailure | null> | null;
}

/** What an endpoint needs of a call. `Call` documents these members. */
interface EndpointCall<Reply extends NodeReply = NodeReply> {
  readonly request: {
    readonly bytes: number;
    readonly isUrgent?: boolean;
    send(node: NodeCalls, timeoutMs: number, done: AttemptDone<Reply>): Attempt;
  };
  readonly deadline: number;
  wake: ((reason?: string) => void) | undefined;
  isInFlight: boolean;
  record(address: string, failure: AttemptFailure): void;
}

const silenceGrowth = 1.25;

/**
 * One address, and the attempts in flight there. An address is not a member: behind a load balancer or stale DNS, each
 * connection may lead to another one.
 */
export class Endpoint {
  /** `host:port`. */
  readonly address: string;
  readonly stub: ServerNode;
  /** Number of attempts that the node has responded to. */
  replies = 0;
  readonly #config: EndpointConfig;
  readonly #v1: V1Stub;
  readonly #calls = new LinkedList<EndpointCall>();
  #bytesInFlight = 0;
  #negotiation: Promise<AttemptFailure | null> | undefined;
  /** Whether the last negotiation timed out. A negotiation takes two round trips, whereas an attempt takes one. */
  #isDistant = false;
  #silenceTimer: Timer | undefined;
  #silentAt = -1;

  constructor(address: ClerkNode, config: EndpointConfig) {
    this.address = formatAddress(address);
    this.#config = config;
    this.stub = config.connect(address, this);
    this.#v1 = new V1Stub(this.stub);
  }

  get isConnected(): boolean {
    return this.stub.protocolVersion !== 0;
  }

  /** Whether calls have been waiting for at least `silenceMs`, without any reply. */
  get isSilent(): boolean {
    return this.#silentAt === this.replies && this.#calls.size > 0;
  }

  /** The size of the requests in flight. */
  get bytesInFlight(): number {
    return this.#bytesInFlight;
  }

  /** For error messages. */
  get name(): string {
    return this.stub.describe?.() ?? this.address;
  }

  /** How long a request that needs neither a disk nor a quorum may take, before the connection counts as dead. */
  get patienceMs(): number {
    const { options, environment } = this.#config;
    let ms = options.attemptTimeoutMs;
    // Give up sooner if an urgent call, such as a lease renewal, is waiting, so that it has time to reconnect.
    for (const { request, deadline } of this.#calls.toArray())
      if (request.isUrgent) ms = Math.min(ms, (deadline - environment.now()) / 3);
    return Math.max(ms, Math.min(options.silenceMs, options.attemptTimeoutMs)) + this.#transferMs;
  }

  /** The time to transfer all requests in flight. They may still be queued in the kernel, ahead of a new request. */
  get #transferMs(): number {
    return Math.floor(maxTransferMs(this.#bytesInFlight));
  }

  /**
   * Makes one attempt. Unless the cluster is known to have no C++ nodes, the endpoint must be connected.
   * @param serveMs how long the node may take once the request has arrived.
   */
  send<Reply extends NodeReply>(
    call: EndpointCall<Reply>,
    now: number,
    serveMs: number,
  ): Promise<Reply | AttemptFailure> {
    const { request, deadline } = call;
    return this.#wait<Reply>(call, (done) => {
      const attemptMs = serveMs + this.#transferMs;
      const node = this.stub.protocolVersion === 1 ? this.#v1 : this.stub;
      call.isInFlight = true;
      return request.send(node, Math.min(attemptMs, deadline - now), done);
    });
  }

  /** Connects, and detects the protocol version. Resolves to null if a request may now be sent to the node. */
  negotiate(): Promise<AttemptFailure | null> {
    return (this.#negotiation ??= new Promise((resolve) => {
      const timeoutMs = this.#config.options.attemptTimeoutMs * (this.#isDistant ? 2 : 1);
      this.#v1.get(noBytes, timeoutMs, (reply, failure) => {
        this.#isDistant = failure?.status === RpcStatus.DEADLINE_EXCEEDED;
        const version = this.stub.protocolVersion;
        const check = version === 2 ? this.#config.checkCluster(this) : null;
        if (check !== null) return resolve(check.finally(() => (this.#negotiation = undefined)));
        this.#negotiation = undefined;
        if (version === 2 || (version === 1 && reply?.outcome === Outcome.ok)) resolve(null);
        else resolve(failure === null ? notLeader : { ...failure, sent: false });
      });
    }));
  }

  /** Like `negotiate`, for a call that may be stopped or moved in the meantime. */
  negotiateFor(call: EndpointCall): Promise<AttemptFailure | null> {
    return this.#wait<null>(call, (done) => {
      void this.negotiate().then((failure) => done(null, failure));
      return { sent: false, startCancel() {} };
    });
  }

  /** Fails the attempts in flight, so that their calls move on. */
  abandon(reason: string): void {
    for (const call of this.#calls.toArray()) call.wake?.(reason);
  }

  close(): void {
    this.abandon("is no longer a member of the cluster");
    this.#silenceTimer?.();
    this.stub.close();
  }

  #wait<Reply>(
    call: EndpointCall,
    start: (done: AttemptDone<Reply>) => Attempt,
  ): Promise<Reply | AttemptFailure> {
    const { silenceMs } = this.#config.options;
    if (this.#silenceTimer === undefined && silenceMs < Infinity)
      this.#checkSilenceAfter(silenceMs, 0);
    return new Promise((resolve) => {
      const done: AttemptDone<Reply> = (reply, failure) => {
        if (call.wake !== cancel) return;
        if (reply !== null) this.replies++;
        if (failure !== null) call.record(this.address, failure);
        call.wake = undefined;
        this.#calls.remove(link);
        this.#bytesInFlight -= call.request.bytes;
        resolve(reply ?? failure!);
      };
      const cancel = (text = "no response"): void => {
        // Cancel before reading `sent`, because until then an unsent request may still be sent.
        attempt.startCancel();
        done(null, { status: RpcStatus.CANCELLED, text, sent: attempt.sent });
      };
      call.wake = cancel;
      const link = this.#calls.add(call);
      this.#bytesInFlight += call.request.bytes;
      const attempt = start(done);
    });
  }

  #checkSilenceAfter(ms: number, silentChecks: number): void {
    const { options, environment, onSilence } = this.#config;
    const { replies } = this;
    this.#silenceTimer = environment.setTimer(ms, () => {
      this.#silenceTimer = undefined;
      this.#silentAt = -1;
      // A C++ node is slow even when it is healthy, and canceling a request would close its connection.
      if (this.#calls.size === 0 || this.stub.protocolVersion === 1) return;
      if (this.replies !== replies) return this.#checkSilenceAfter(options.silenceMs, 0);
      this.#silentAt = replies;
      const nextMs = (options.silenceMs / 2) * silenceGrowth ** silentChecks;
      this.#checkSilenceAfter(Math.min(nextMs, options.attemptTimeoutMs), silentChecks + 1);
      onSilence(this);
    });
    this.#silenceTimer.setRef?.(false);
  }
}
