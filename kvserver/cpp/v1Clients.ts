import { noBytes } from "../../lib/bytes.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import type { Op } from "../op/op.js";
import { varintBytes } from "../../lib/varint.js";
import { Err, errBytes, writeReply } from "../../proto/err.js";
import { Outcome } from "../../proto/keyValue.js";
import type { KvOptions } from "../options.js";
import { V1Sessions, type SessionsServer } from "./v1Sessions.js";

type ReplyCallback = (response: unknown) => void;

/** The subset of `KvServer` used to serve protocol v1 clients. */
export interface V1Server extends SessionsServer {
  write(op: Op, controller: MprpcController, done: ReplyCallback): void;
  replyWrongLeader(done: ReplyCallback): void;
}

interface Timeout {
  readonly at: number;
  /** Null once the timeout has fired or been canceled. */
  task: (() => void) | null;
}

/** Size of a GetReply's Err field ("OK") plus the tag of its Value field. */
const okReplyBytes = 5;

/** Special handling for protocol v1 (C++) clients: implicit sessions, server-side deadlines and a reply size limit. */
export class V1Clients {
  readonly #environment: RaftEnvironment;
  readonly #options: KvOptions;
  readonly #server: V1Server;
  readonly #sessions: V1Sessions;
  /** All timeouts have the same duration, so they expire in FIFO order and share one timer. */
  #timeouts: Timeout[] = [];
  #cancelTimer: (() => void) | null = null;

  constructor(environment: RaftEnvironment, options: KvOptions, server: V1Server) {
    this.#environment = environment;
    this.#options = options;
    this.#server = server;
    this.#sessions = new V1Sessions(server);
  }

  write(op: Op, controller: MprpcController, done: ReplyCallback): void {
    const respond = this.withDeadline(done);
    this.#sessions.assign(op, controller, (assigned) => {
      if (assigned === "wrongLeader") this.#server.replyWrongLeader(respond);
      else if (assigned === "applied") respond(writeReply(Outcome.ok));
      else this.#server.write(assigned, controller, respond);
    });
  }

  /** Records that this node, as leader, served a Get on the connection. */
  readServed(origin: CallOrigin): void {
    this.#sessions.readServed(origin);
  }

  /** Adds a server-side timeout. Protocol v1 calls have no deadline, and the client blocks until it gets a response. */
  withDeadline(done: ReplyCallback): ReplyCallback {
    const timeout = this.#afterTimeout(() => this.#server.replyWrongLeader(done));
    return (response) => {
      if (timeout.task === null) return;
      timeout.task = null;
      done(response);
    };
  }

  /**
   * Replaces an oversized reply with an error, because a C++ client would misread the excess bytes as its next reply.
   * The error is delayed, because the client retries immediately and indefinitely.
   */
  withSmallReply(done: ReplyCallback): ReplyCallback {
    return (response) => {
      const { Value } = response as { readonly Value?: Uint8Array };
      const bytes = okReplyBytes + varintBytes(Value?.length ?? 0) + (Value?.length ?? 0);
      if (bytes <= this.#options.maxV1ReplyBytes) return done(response);
      const tooLarge = { Err: errBytes(Err.valueTooLarge), Value: noBytes, LeaderHint: 0 };
      this.#afterTimeout(() => done(tooLarge));
    };
  }

  /** Called when the log has been applied up to `index`. */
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
