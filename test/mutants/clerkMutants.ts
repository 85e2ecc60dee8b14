import type { Mutant } from "./mutant.js";

const layer = "clerk";

/** The sessions and retries of a Clerk. */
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
    name: "mark passes an unfinished write",
    breaks: "a client lets the servers forget the result of a write that is still under way",
    layer,
    file: "clerk/calls/session.ts",
    from: "while (\n      this.#unfinished < this.#nextId &&\n      this.#finished[this.#unfinished % this.#maxWindow] === 1\n    ) {\n      this.#unfinished++;\n    }",
    to: "this.#unfinished = Math.max(this.#unfinished, id + 1);",
  },
  {
    name: "lock renewed from the reply on",
    breaks:
      "the promised time of a lock begins when the reply arrives, not when the renewal was sent",
    layer,
    file: "clerk/locks/leases.ts",
    from: "if (ttls[i]! > 0) this.#promised(lease, call.sentAt, ttls[i]!);",
    to: "if (ttls[i]! > 0) this.#promised(lease, environment.now(), ttls[i]!);",
  },
  {
    name: "lock taken when any client leaves",
    breaks: "a client takes the lock when the one before it has given up, though others are ahead",
    layer,
    file: "clerk/locks/queue.ts",
    from: "if (leftAt > 0 && ahead.length === permits) break;",
    to: "if (leftAt > 0) break;",
  },
  {
    name: "lock watched by all who wait",
    breaks: "each release wakes all clients that wait for the lock",
    layer,
    file: "clerk/locks/queue.ts",
    from: "ahead.slice(-permits - 1)",
    to: "ahead.slice(0, permits + 1)",
  },
  {
    name: "lock released without its lease",
    breaks: "the key of a released lock stays until the time to live has passed",
    layer,
    file: "clerk/locks/leases.ts",
    from: "const operations = [{ kind: OperationKind.revoke, lease: lease.id }];",
    to: "const operations = [{ kind: OperationKind.read, read: { key: lease.id } }];",
  },
  {
    name: "lock given up before its request",
    breaks:
      "a client that gives up frees the lock before it cancels its request, which then takes it",
    layer,
    file: "clerk/locks/lease.ts",
    from: "this.#controller.abort(reason);\n    return (this.#ended ??= this.#keeper.revoke(this));",
    to: "this.#ended = this.#keeper.revoke(this);\n    this.#controller.abort(reason);\n    return this.#ended;",
  },
  {
    name: "retry under a new number",
    breaks: "a transaction that is sent again has another request id, and is carried out twice",
    layer,
    file: "clerk/calls/requests.ts",
    from: "const { requestId, compares, operations, otherwise } = this;",
    to: "const { compares, operations, otherwise } = this;\n    const requestId = this.session!.begin();",
  },
  {
    name: "watch moves on too far",
    breaks: "a watch whose node has failed goes on one revision too late at the next node",
    layer,
    file: "clerk/watch/changes.ts",
    from: "from: this.from,",
    to: "from: this.#interruption !== null ? this.from + 1 : this.from,",
  },
  {
    name: "list of several revisions",
    breaks: "each page of a list shows the newest revision instead of that of the first page",
    layer,
    file: "clerk/list.ts",
    from: "revision: this.#revision, ...this.#source",
    to: "revision: 0, ...this.#source",
  },
];
