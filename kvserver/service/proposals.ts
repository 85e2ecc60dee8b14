import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { refuse } from "../../rpc/server/refuse.js";
import type { PackedOutcome } from "../state/packedOutcome.js";
import type { Redirects } from "./redirects.js";
import { noSpaceText } from "./refusals.js";
import type { WaitApplyCh, Waiter } from "./waitApplyCh.js";

export type Done = (response: unknown) => void;

/** A client's call that writes to the log. Exactly one of its methods is called, and answers it. */
export abstract class PendingWrite implements Waiter<PackedOutcome> {
  /** The term of the log entry, once there is one. */
  term = 0;
  readonly controller: MprpcController;
  protected readonly done: Done;

  constructor(controller: MprpcController, done: Done) {
    this.controller = controller;
    this.done = done;
  }

  abstract applied(outcome: PackedOutcome): void;

  /** `leader`: the id of the node that leads plus 1, or 0. */
  abstract wrongLeader(leader: number): void;

  lost(): void {
    const why = "leadership was lost before the answer: the request may still take effect";
    this.failForNow(RpcStatus.UNAVAILABLE, why);
  }

  /** The same request may succeed later. */
  failForNow(status: RpcStatus, why: string): void {
    this.refuse(status, why);
  }

  refuse(status: RpcStatus, why: string): void {
    refuse(this.controller, this.done, status, why);
  }
}

export interface ProposalsConfig {
  readonly raft: Raft;
  readonly persister: Persister;
  readonly redirects: Redirects;
  readonly waitApplyCh: WaitApplyCh<PackedOutcome>;
}

/** Brings the commands of clients into the log. */
export class Proposals {
  readonly #config: ProposalsConfig;

  constructor(config: ProposalsConfig) {
    this.#config = config;
  }

  /** The write is answered when its entry has been applied, or can't be any more. */
  propose(command: Uint8Array, write: PendingWrite): void {
    const { raft, persister, redirects, waitApplyCh } = this.#config;
    const { index, term, refusal } = raft.start(command);
    if (refusal === "tooLarge") {
      const text = `the write takes ${command.length} bytes in the log; the limit is ${raft.maxCommandBytes}`;
      return write.refuse(RpcStatus.INVALID_ARGUMENT, text);
    }
    if (refusal === "handingOver") redirects.handingOver();
    else if (refusal !== null) {
      const why =
        refusal === "overloaded"
          ? "too many bytes wait to be committed"
          : noSpaceText(raft.id, persister.space);
      return write.failForNow(RpcStatus.RESOURCE_EXHAUSTED, why);
    }
    if (index < 0) return redirects.redirect((leader) => write.wrongLeader(leader));
    write.term = term;
    waitApplyCh.add(index, write);
  }
}
