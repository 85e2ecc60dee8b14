import type { Mutant } from "./mutant.js";

const layer = "clerk";

/** Clerk sessions and retries. */
export const clerkMutants: readonly Mutant[] = [
  {
    name: "session opened twice under one id",
    breaks: "a late OpenSession restores an expired session without its results",
    layer,
    file: "clerk/calls/attempts.ts",
    from: "if (call instanceof OpenSessionCall)\n      call.clientId = this.#environment.randomBytes(sessionIdBytes);",
    to: "",
  },
  {
    name: "lost connection means not executed",
    breaks: "a write whose connection broke counts as not executed",
    layer,
    file: "clerk/calls/outcome.ts",
    from: "return sent && (",
    to: "return sent && status !== RpcStatus.UNAVAILABLE && (",
  },
  {
    name: "acknowledgement passes a pending write",
    breaks: "a client lets the servers discard the result of a write that is still in flight",
    layer,
    file: "clerk/calls/session.ts",
    from: "while (\n      this.#unfinished < this.#nextId &&\n      this.#finished[this.#unfinished % this.#maxWindow] === 1\n    ) {\n      this.#unfinished++;\n    }",
    to: "this.#unfinished = Math.max(this.#unfinished, id + 1);",
  },
  {
    name: "lock validity measured from the reply",
    breaks: "a lock's validity is measured from the renewal's reply instead of its request",
    layer,
    file: "clerk/locks/leases.ts",
    from: "if (ttls[i]! > 0) this.#extend(lease, call.sentAt, ttls[i]!);",
    to: "if (ttls[i]! > 0) this.#extend(lease, environment.now(), ttls[i]!);",
  },
  {
    name: "lock acquired out of order",
    breaks: "a waiter acquires the lock when its predecessor cancels, although others are ahead",
    layer,
    file: "clerk/locks/waitQueue.ts",
    from: "if (leftAt > 0 && ahead.length === permits) break;",
    to: "if (leftAt > 0) break;",
  },
  {
    name: "thundering herd on lock release",
    breaks: "every release wakes all waiters",
    layer,
    file: "clerk/locks/waitQueue.ts",
    from: "ahead.slice(-permits - 1)",
    to: "ahead.slice(0, permits + 1)",
  },
  {
    name: "lock released without its lease",
    breaks: "the key of a released lock remains until its TTL expires",
    layer,
    file: "clerk/locks/leases.ts",
    from: "const operations = [{ kind: OperationKind.revoke, lease: lease.id }];",
    to: "const operations = [{ kind: OperationKind.read, read: { key: lease.id } }];",
  },
  {
    name: "lock released before its request is canceled",
    breaks:
      "an aborted acquisition releases the lock before canceling its request, which then acquires it",
    layer,
    file: "clerk/locks/lease.ts",
    from: "this.#controller.abort(reason);\n    return (this.#ended ??= this.#keeper.revoke(this));",
    to: "this.#ended = this.#keeper.revoke(this);\n    this.#controller.abort(reason);\n    return this.#ended;",
  },
  {
    name: "retry with a new request id",
    breaks: "a retried transaction gets a new request id and is executed twice",
    layer,
    file: "clerk/calls/requests.ts",
    from: "const { requestId, compares, operations, otherwise } = this;",
    to: "const { compares, operations, otherwise } = this;\n    const requestId = this.session!.begin();",
  },
  {
    name: "watch resumes too late",
    breaks: "a watch skips one revision when it fails over to another node",
    layer,
    file: "clerk/watch/changes.ts",
    from: "from: this.from,",
    to: "from: this.#interruption !== null ? this.from + 1 : this.from,",
  },
  {
    name: "list mixes revisions",
    breaks:
      "each page of a list is read at the latest revision instead of the first page's revision",
    layer,
    file: "clerk/list.ts",
    from: "revision: this.#revision, ...this.#source",
    to: "revision: 0, ...this.#source",
  },
];
