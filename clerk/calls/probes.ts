import { noBytes } from "../../lib/bytes.js";
import { Outcome } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/status.js";
import type { PlainCalls } from "../cpp/plainCalls.js";
import { CallList, type Call } from "./call.js";
import type { KnownNode } from "./nodeTable.js";
import type { AttemptDone, AttemptFailure, NodeReply } from "./serverNode.js";

/** Calls waiting for their node's protocol version to be detected. */
interface Probe {
  readonly waiting: CallList;
  isRunning: boolean;
}

type Probed = (node: KnownNode, reply: NodeReply | null, failure: AttemptFailure | null) => void;

const leaderReply: NodeReply = { outcome: Outcome.ok, leader: 0 };

/** Detects a node's protocol version, with the only call that a C++ node responds to without harm: a Get. */
export class Probes {
  readonly #plainCalls: PlainCalls;
  readonly #attemptTimeoutMs: number;
  readonly #probed: Probed;
  readonly #probes = new WeakMap<KnownNode, Probe>();

  /** @param probed called after each probe; must drain the list of waiting calls. */
  constructor(plainCalls: PlainCalls, attemptTimeoutMs: number, probed: Probed) {
    this.#plainCalls = plainCalls;
    this.#attemptTimeoutMs = attemptTimeoutMs;
    this.#probed = probed;
  }

  waitingFor(node: KnownNode): CallList {
    return this.#getProbe(node).waiting;
  }

  /** Queues `call` behind a probe of `node`. Returns true if this starts a new probe. */
  add(node: KnownNode, call: Call): boolean {
    const probe = this.#getProbe(node);
    probe.waiting.push(call);
    if (probe.isRunning) return false;
    probe.isRunning = true;
    this.send(node, (reply, failure) => {
      probe.isRunning = false;
      this.#probed(node, reply, failure);
    });
    return true;
  }

  /** Sends a probe. The reply reveals the node's protocol version and whether it is the leader. */
  send(node: KnownNode, done: AttemptDone<NodeReply>): void {
    const { stub } = node;
    const ended: AttemptDone<NodeReply> = (reply, failure) => {
      // Only the leader checks permissions, so PERMISSION_DENIED also confirms leadership.
      if (failure?.status === RpcStatus.PERMISSION_DENIED) done(leaderReply, null);
      else done(reply, failure);
    };
    // A Read without ranges needs no permission.
    if (stub.protocolVersion === 2) stub.read({}, this.#attemptTimeoutMs, ended);
    else this.#plainCalls.get(stub, noBytes, this.#attemptTimeoutMs, ended);
  }

  #getProbe(node: KnownNode): Probe {
    let probe = this.#probes.get(node);
    if (probe === undefined) {
      probe = { waiting: new CallList(), isRunning: false };
      this.#probes.set(node, probe);
    }
    return probe;
  }
}
