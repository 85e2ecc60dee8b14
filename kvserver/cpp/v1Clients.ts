import { noBytes } from "../../lib/bytes.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import type { Op } from "../op/op.js";
import { varintBytes } from "../../lib/varint.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { Outcome } from "../../proto/keyValue.js";
import type { KvOptions } from "../options.js";
import { V1Sessions, type SessionsOwner } from "./v1Sessions.js";

type Done = (response: unknown) => void;

/** The part of `KvServer` that revision-1 clients need. */
export interface V1Server extends SessionsOwner {
  write(op: Op, controller: MprpcController, done: Done): void;
  answerWrongLeader(done: Done): void;
}

interface Timeout {
  readonly at: number;
  /** Null when it is no longer needed. */
  task: (() => void) | null;
}

/** A GetReply with Err "OK" and the tag of its value. */
const okReplyBytes = 5;

/** What revision-1 clients, the C++ clerks, need beyond the others: sessions, deadlines, small replies. */
export class V1Clients {
  readonly #environment: RaftEnvironment;
  readonly #options: KvOptions;
  readonly #server: V1Server;
  readonly #sessions: V1Sessions;
  /** All last equally long, so they end in the order in which they began, and share one timer. */
  #timeouts: Timeout[] = [];
  #cancelTimer: (() => void) | null = null;

  constructor(environment: RaftEnvironment, options: KvOptions, server: V1Server) {
    this.#environment = environment;
    this.#options = options;
    this.#server = server;
    this.#sessions = new V1Sessions(server);
  }

  write(op: Op, controller: MprpcController, done: Done): void {
    const answer = this.withDeadline(done);
    this.#sessions.assign(op, controller, (assigned) => {
      if (assigned === "wrongLeader") this.#server.answerWrongLeader(answer);
      else if (assigned === "applied") answer(writeReply(Outcome.ok));
      else this.#server.write(assigned, controller, answer);
    });
  }

  /** This node, as the leader, has served a Get on the connection. */
  readServed(origin: CallOrigin): void {
    this.#sessions.readServed(origin);
  }

  /** Calls of revision 1 carry no deadline, but the client needs an answer to go on. */
  withDeadline(done: Done): Done {
    const timeout = this.#afterTimeout(() => this.#server.answerWrongLeader(done));
    return (response) => {
      if (timeout.task === null) return;
      timeout.task = null;
      done(response);
    };
  }

  /**
   * A C++ clerk takes what does not fit into its receive buffer for the reply to its next call, so a
   * value that is too long is not sent. The clerk repeats the call at once and for ever, whatever the
   * answer is. That is why the answer comes late.
   */
  withSmallReply(done: Done): Done {
    return (response) => {
      const { Value } = response as { readonly Value?: Uint8Array };
      const bytes = okReplyBytes + varintBytes(Value?.length ?? 0) + (Value?.length ?? 0);
      if (bytes <= this.#options.maxV1ReplyBytes) return done(response);
      const tooLarge = { Err: errBytes(Err.valueTooLarge), Value: noBytes, LeaderHint: 0 };
      this.#afterTimeout(() => done(tooLarge));
    };
  }

  /** Every entry up to `index` was applied. */
  applied(index: number): void {
    this.#sessions.applied(index);
  }

  leadershipLost(): void {
    this.#sessions.leadershipLost();
  }

  stop(): void {
    this.#cancelTimer?.();
    this.#timeouts = [];
  }

  #afterTimeout(task: () => void): Timeout {
    const at = this.#environment.now() + this.#options.consensusTimeoutMs;
    const timeout: Timeout = { at, task };
    this.#timeouts.push(timeout);
    this.#arm();
    return timeout;
  }

  #arm(): void {
    const next = this.#timeouts[0];
    if (this.#cancelTimer !== null || next === undefined) return;
    const wait = Math.max(1, Math.ceil(next.at - this.#environment.now()));
    this.#cancelTimer = this.#environment.setTimer(wait, () => {
      this.#cancelTimer = null;
      this.#expireDue();
      this.#arm();
    });
  }

  #expireDue(): void {
    const now = this.#environment.now();
    let count = 0;
    while (count < this.#timeouts.length && this.#timeouts[count]!.at <= now) count++;
    for (const timeout of this.#timeouts.splice(0, count)) {
      const { task } = timeout;
      timeout.task = null;
      task?.();
    }
  }
}
