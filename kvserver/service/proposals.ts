import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { rejectCall } from "../../rpc/server/rejectCall.js";
import type { PackedOutcome } from "../state/packedOutcome.js";
import type { Redirects } from "./redirects.js";
import { noSpaceText } from "./requestChecks.js";
import type { WaitApplyCh, Waiter } from "./waitApplyCh.js";

export type ReplyCallback = (response: unknown) => void;

/** A client call that writes to the log. Exactly one of its methods is called, which sends the response. */
export abstract class PendingWrite implements Waiter<PackedOutcome> {
  /** The term of the log entry, or 0 until it is proposed. */
  term = 0;
  readonly controller: MprpcController;
  protected readonly done: ReplyCallback;

  constructor(controller: MprpcController, done: ReplyCallback) {
    this.controller = controller;
    this.done = done;
  }

  abstract applied(outcome: PackedOutcome): void;

  /** @param leader the leader's ID plus 1, or 0 if unknown. */
  abstract wrongLeader(leader: number): void;

  lost(): void {
    const why = "leadership was lost while the request was in flight: it may still take effect";
    this.failRetryable(RpcStatus.UNAVAILABLE, why);
  }

  /** Fails the call with a retryable error. */
  failRetryable(status: RpcStatus, why: string): void {
    this.reject(status, why);
  }

  reject(status: RpcStatus, why: string): void {
    rejectCall(this.controller, this.done, status, why);
  }
}

export interface ProposalsConfig {
  readonly raft: Raft;
  readonly persister: Persister;
  readonly redirects: Redirects;
  readonly waitApplyCh: WaitApplyCh<PackedOutcome>;
}

/** Proposes client commands to Raft. */
export class Proposals {
  readonly #config: ProposalsConfig;

  constructor(config: ProposalsConfig) {
    this.#config = config;
  }

  /** Completes `write` when its entry is applied, or when it is rejected or lost. */
  propose(command: Uint8Array, write: PendingWrite): void {
    const { raft, persister, redirects, waitApplyCh } = this.#config;
    const { index, term, rejection } = raft.start(command);
    if (rejection === "tooLarge") {
      const text = `log entry too large (${command.length} bytes, max ${raft.maxCommandBytes})`;
      return write.reject(RpcStatus.INVALID_ARGUMENT, text);
    }
    if (rejection === "handingOver") redirects.transferStarted();
    else if (rejection !== null) {
      const why =
        rejection === "overloaded"
          ? "the leader is overloaded: too much uncommitted data"
          : noSpaceText(raft.id, persister.space);
      return write.failRetryable(RpcStatus.RESOURCE_EXHAUSTED, why);
    }
    if (index < 0) return redirects.redirect((leader) => write.wrongLeader(leader));
    write.term = term;
    waitApplyCh.add(index, write);
  }
}
