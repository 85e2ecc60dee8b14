import type { Mutant } from "./mutant.js";

const layer = "server";

/** Data model guarantees: transactions, TTLs, leases and limits. */
export const dataMutants: readonly Mutant[] = [
  {
    name: "retried transaction re-evaluated",
    breaks: "a retried transaction evaluates its comparisons and writes again",
    layer,
    file: "kvserver/state/stateMachine.ts",
    from: "if (known !== null) return known; if (!user.isAdmin",
    to: "if (!user.isAdmin",
  },
  {
    name: "retry returns current values",
    breaks: "a retried transaction returns the current values instead of its original results",
    layer,
    file: "kvserver/requests/replicatedStore.ts",
    from: "[unpackOutcome(packed), revisionBefore(packed)]",
    to: "[unpackOutcome(packed), data.revision]",
  },
  {
    name: "renewal not replicated",
    breaks: "a lease expires within the TTL that a renewal has confirmed",
    layer,
    file: "kvserver/requests/keepAlives.ts",
    from: "encodeLeaseEntry(0, ids);",
    to: "encodeLeaseEntry(0, ids.slice(0, 0));",
  },
  {
    name: "renewal confirmed before it commits",
    breaks: "a deposed leader confirms a lease renewal that the new leader does not honor",
    layer,
    file: "kvserver/requests/keepAlives.ts",
    from: "const applied = (): void => request.finish(null);",
    to: "const applied = (): void => {}; environment.schedule(() => request.finish(null));",
  },
  {
    name: "short terms not counted",
    breaks: "a lease that nobody renews never expires if the leader changes often",
    layer,
    file: "kvserver/requests/expiry.ts",
    from: "Math.min(Math.ceil(termMs * maxUnloggedShare), maxUnloggedMs)",
    to: "Math.max(Math.ceil(termMs * maxUnloggedShare), maxUnloggedMs)",
  },
  {
    name: "log clock runs without a quorum",
    breaks: "leases expire while their owners cannot renew them",
    layer,
    file: "cluster/replica/logClock.ts",
    from: "Math.min(this.#leaderMs + gapMs, this.#limitMs)",
    to: "Math.min(this.#leaderMs + gapMs, this.#limitMs + 1e9)",
  },
  {
    name: "snapshot omits lease deadlines",
    breaks: "a node restored from a snapshot expires leases at different times than its peers",
    layer,
    file: "kvserver/state/snapshotRecords.ts",
    from: "setInt64(record, 32, deadlineMs);",
    to: "setInt64(record, 32, ttlMs);",
  },
  {
    name: "TTL dropped before the upgrade",
    breaks: "a C++-compatible cluster accepts a put with a TTL and never expires the key",
    layer,
    file: "kvserver/requests/mixedCluster.ts",
    from: "return !(lease.length > 0 || ttlMs > 0 || keepValue",
    to: "return !(keepValue",
  },
  {
    name: "limits of other nodes ignored",
    breaks: "the data outgrows the memory of the smallest node",
    layer,
    file: "kvserver/requests/dataLimit.ts",
    from: "this.#maxBytes = Math.min(this.maxOwnBytes, ...this.#peerLimits.values());",
    to: "this.#maxBytes = this.maxOwnBytes;",
  },
];
