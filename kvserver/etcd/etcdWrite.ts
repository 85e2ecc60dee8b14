import type { Calls } from "../../clerk/calls/calls.js";
import { WriteCall, rawReply, type Steps } from "../../clerk/calls/requests.js";
import type { Attempt, ServerNode } from "../../clerk/calls/serverNode.js";
import type { KvReply } from "../../proto/keyValue.js";
import { RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError } from "./errors.js";
import type { LeaderPut } from "./leaderPut.js";
import { LocalNode } from "./localCalls.js";

/** This node's view of user permissions. */
export interface Permissions {
  /** Returns the current term if this node is the leader and has applied all earlier user changes, otherwise 0. */
  leaderTerm(): number;
  /** Calls `go` once a quorum has confirmed that this node's user data is current. */
  whenUpToDate(go: () => void, fail: (error: Error) => void): void;
  /** @throws RpcError if this node's user data denies the client these operations. */
  check(steps: Steps, controller: MprpcController): void;
}

const rejected = { status: RpcStatus.PERMISSION_DENIED, text: "rejected the write", sent: false };

/**
 * An etcd client's write that is forwarded to the leader. The leader trusts this node, so this node must check the
 * client's permissions, and must do so against current user data.
 *
 * A follower confirms its data with a quorum first. The leader skips that round trip: if the write commits in the term
 * of the check, the data was current. Before a retry on another node or in another term, the node confirms with a
 * quorum and checks again.
 */
export class EtcdWrite extends WriteCall<KvReply> {
  /** The error to return to the client if the permission recheck failed. */
  rejection: unknown = null;
  readonly #controller: MprpcController;
  readonly #permissions: Permissions;
  /** The term in which this node checked the permissions as leader. 0 if the check is valid on any node. */
  #term = 0;

  constructor(
    steps: Steps,
    controller: MprpcController,
    permissions: Permissions,
    timeoutMs: number,
  ) {
    super("write", steps, rawReply, { timeoutMs });
    this.#controller = controller;
    this.#permissions = permissions;
  }

  /** Checks permissions, then submits the call. `resolve` and `reject` must already be set. */
  submitTo(calls: Calls): void {
    this.#term = this.#permissions.leaderTerm();
    if (this.#term > 0) this.#checkAndSubmit(calls);
    else this.#permissions.whenUpToDate(() => this.#checkAndSubmit(calls), this.reject);
  }

  /** Resumes a failed `LeaderPut`, whose permissions this node checked as the leader of `term`. */
  takeOver({ session, requestId }: LeaderPut, term: number, isAmbiguous: boolean): this {
    this.session = session;
    this.requestId = requestId;
    this.ambiguous = isAmbiguous;
    this.#term = term;
    return this;
  }

  #checkAndSubmit(calls: Calls): void {
    try {
      this.#permissions.check(this, this.#controller);
      calls.submit(this);
    } catch (error) {
      this.reject(error as Error);
    }
  }

  override send(node: ServerNode, timeoutMs: number): Attempt {
    const isChecked =
      this.#term === 0 ||
      (node instanceof LocalNode && this.#permissions.leaderTerm() === this.#term);
    return isChecked ? super.send(node, timeoutMs) : this.#checkAndSend(node, timeoutMs);
  }

  #checkAndSend(node: ServerNode, timeoutMs: number): Attempt {
    const done = this.done!;
    const deny = (error: unknown): void => {
      // A permission error implies that the write was not applied, so report a timeout if it may have been.
      this.rejection = this.ambiguous ? etcdError("timeout") : error;
      queueMicrotask(() => done(null, rejected));
    };
    const attempt = new DelayedAttempt();
    this.#permissions.whenUpToDate(() => {
      try {
        this.#permissions.check(this, this.#controller);
      } catch (error) {
        return deny(error);
      }
      this.#term = 0;
      attempt.start(() => super.send(node, timeoutMs));
    }, deny);
    return attempt;
  }
}

/** An attempt that can be canceled before it has started. */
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
