import type { Calls } from "../../clerk/calls/calls.js";
import { WriteCall, wholeReply, type Steps } from "../../clerk/calls/requests.js";
import type { Attempt, ServerNode } from "../../clerk/calls/serverNode.js";
import type { KvReply } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError } from "./errors.js";
import type { LeaderPut } from "./leaderPut.js";
import { LocalNode } from "./localCalls.js";

/** What this node knows of the rights of users. */
export interface Rights {
  /** The term in which this node leads and knows the users of earlier leaders; 0 if it does not. */
  leaderTerm(): number;
  /** Calls `go` when a majority has confirmed that this node knows the present users. */
  whenUpToDate(go: () => void, fail: (error: Error) => void): void;
  /** @throws RpcError if the client may not do this, as far as this node knows. */
  check(steps: Steps, controller: MprpcController): void;
}

const refused = { status: RpcStatus.PERMISSION_DENIED, text: "has refused the write", sent: false };

/**
 * A write of a client of etcd, on its way to the leader. The leader takes whatever this node sends, so this node
 * checks the client's rights, and must not do that with outdated users.
 *
 * A node that does not lead first asks a majority. The leader saves that round trip: if the write is committed in
 * the term of the check, the node did lead and knew the present users. Before the write goes to another node or
 * into another term, the node asks a majority and checks again.
 */
export class EtcdWrite extends WriteCall<KvReply> {
  /** The error for the client, if the second check has failed. */
  refusal: unknown = null;
  readonly #controller: MprpcController;
  readonly #rights: Rights;
  /** The term in which the check of rights is valid, at this node only; 0 if it is valid everywhere. */
  #term = 0;

  constructor(steps: Steps, controller: MprpcController, rights: Rights, timeoutMs: number) {
    super("write", steps, wholeReply, { timeoutMs });
    this.#controller = controller;
    this.#rights = rights;
  }

  /** Checks the rights, and then submits the call. Its `resolve` and `reject` must be set. */
  submitTo(calls: Calls): void {
    this.#term = this.#rights.leaderTerm();
    if (this.#term > 0) this.#checkAndSubmit(calls);
    else this.#rights.whenUpToDate(() => this.#checkAndSubmit(calls), this.reject);
  }

  /** Goes on after a first attempt, whose rights this node has checked as the leader of `term`. */
  takeOver({ session, requestId }: LeaderPut, term: number, isAmbiguous: boolean): this {
    this.session = session;
    this.requestId = requestId;
    this.ambiguous = isAmbiguous;
    this.#term = term;
    return this;
  }

  #checkAndSubmit(calls: Calls): void {
    try {
      this.#rights.check(this, this.#controller);
      calls.submit(this);
    } catch (error) {
      this.reject(error as Error);
    }
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    const isChecked =
      this.#term === 0 || (node instanceof LocalNode && this.#rights.leaderTerm() === this.#term);
    return isChecked ? super.send(node, timeoutMs) : this.#checkAndSend(node, timeoutMs);
  }

  #checkAndSend(node: ServerNode, timeoutMs: number): Attempt {
    const done = this.done!;
    const refuse = (error: unknown): void => {
      // A client that is refused believes that nothing has happened.
      this.refusal = this.ambiguous ? etcdError("timeout") : error;
      queueMicrotask(() => done(null, refused));
    };
    const attempt = new DelayedAttempt();
    this.#rights.whenUpToDate(() => {
      try {
        this.#rights.check(this, this.#controller);
      } catch (error) {
        return refuse(error);
      }
      this.#term = 0;
      attempt.start(() => super.send(node, timeoutMs));
    }, refuse);
    return attempt;
  }
}

/** An attempt that can be cancelled before it has started. */
class DelayedAttempt implements Attempt {
  #started: Attempt | null = null;
  #isCancelled = false;

  get sent(): boolean {
    return this.#started?.sent === true;
  }

  start(send: () => Attempt): void {
    if (!this.#isCancelled) this.#started = send();
  }

  startCancel(): void {
    this.#isCancelled = true;
    this.#started?.startCancel();
  }
}
