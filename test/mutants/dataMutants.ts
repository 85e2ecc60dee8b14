import type { Mutant } from "./mutant.js";

const layer = "server";

/** The guarantees of the data model: transactions, time to live, leases, limits. */
export const dataMutants: readonly Mutant[] = [
  {
    name: "retried transaction evaluated anew",
    breaks: "a transaction that is repeated compares and writes again",
    layer,
    file: "kvserver/state/stateMachine.ts",
    from: "return known ?? this.#carriedOut(this.#transactions.carryOut(request));",
    to: "return this.#carriedOut(this.#transactions.carryOut(request)) ?? known;",
  },
  {
    name: "results of a retry are those of today",
    breaks: "a repeated transaction is answered with what its keys have become since",
    layer,
    file: "kvserver/service/keyValueService.ts",
    from: "if (known !== null) return write.applied(known);",
    to: "if (known !== null) return write.applied(known + 16 * (state.machine.data.revision - revisionOf(known)));",
  },
  {
    name: "lease that ends during an election",
    breaks: "a new leader knows no renewals, and gives the owners of leases no time to renew",
    layer,
    file: "kvserver/service/expiry.ts",
    from: "Math.max(deadlineMs, nowMs + promisedMs(leases.ttlMs(lease)))",
    to: "Math.max(deadlineMs, nowMs)",
  },
  {
    name: "renewal without a proof of leadership",
    breaks: "a leader that was replaced unnoticed promises time that the lease does not have",
    layer,
    file: "kvserver/service/keepAlives.ts",
    from: "if (lease === null) this.#askMajority(answer);",
    to: "if (lease === null) answer(true);",
  },
  {
    name: "lease ended before its deadline",
    breaks: "an Expire entry ends each lease that it names, also one that was granted again since",
    layer,
    file: "kvserver/state/leases.ts",
    from: "if (lease !== 0 && this.deadlineMs(lease) <= timeMs) this.end(lease, store);",
    to: "if (lease !== 0) this.end(lease, store);",
  },
  {
    name: "snapshot without the deadlines of leases",
    breaks: "a node that started from a snapshot ends leases at another time than the others",
    layer,
    file: "kvserver/state/snapshotRecords.ts",
    from: "setInt64(record, 32, deadlineMs);",
    to: "setInt64(record, 32, ttlMs);",
  },
  {
    name: "time to live lost before the upgrade",
    breaks: "a C++-compatible cluster takes a put with a time to live, and keeps the key for ever",
    layer,
    file: "kvserver/service/keyValueService.ts",
    from: "if (lease.length > 0 || ttlMs > 0 || keepValue || keepLease || previous) return null;",
    to: "if (keepValue || keepLease || previous) return null;",
  },
  {
    name: "limits of other nodes ignored",
    breaks: "the data outgrows the memory of the smallest node",
    layer,
    file: "kvserver/service/dataLimit.ts",
    from: "this.#maxBytes = Math.min(this.maxOwnBytes, ...this.#ofOthers.values());",
    to: "this.#maxBytes = this.maxOwnBytes;",
  },
  {
    name: "snapshot without history replaces the last one at once",
    breaks: "after a restart, a node has a shorter history than the others",
    layer,
    file: "kvserver/service/snapshotTaker.ts",
    from: "if (data.floor >= revision) settle(true);",
    to: "if (data.floor >= 0) settle(true);",
  },
];
