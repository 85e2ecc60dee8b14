import { noBytes } from "../../lib/bytes.js";
import type { Job } from "../../lib/scheduler.js";
import { OperationKind, Outcome, type KvEntry } from "../../proto/keyValue.js";
import { noEntry, none } from "../../proto/keyValueParts.js";
import type { User } from "../access/users.js";
import type { CostLimits } from "../op/entries.js";
import { Cost, TxnFailure } from "../state/cost.js";
import { entryOverheadBytes } from "../state/rangeReader.js";
import type { Output } from "../state/results.js";
import type { KvStateMachine } from "../state/stateMachine.js";
import type { LeaseReply } from "../store.js";

/** Selects all leases if `id` is null, and otherwise one lease and optionally its keys. */
export interface LeaseQuery {
  readonly id: Uint8Array | null;
  readonly withKeys: boolean;
}

/**
 * Lists leases, or the keys of one lease. Leases have no history, so the state must not change until the job has
 * finished. The outcome is `denied` if the user may not read one of the keys.
 */
export function* readLeases(
  { leases, data }: KvStateMachine,
  { id, withKeys }: LeaseQuery,
  user: User,
  limits: CostLimits,
  output: Output,
): Job<LeaseReply> {
  const { revision } = data;
  const lease = id === null ? 0 : leases.find(id);
  const reply = { revision, ageMs: 0, ttlMs: lease === 0 ? 0 : leases.ttlMs(lease) };
  const cost = new Cost(limits);
  /** Returns true if the job should yield. */
  const add = (entry: KvEntry): boolean => {
    cost.addKeys(1);
    cost.addBytes(entryOverheadBytes + entry.key.length);
    output.add(entry, OperationKind.read);
    output.reserve(cost.bytes);
    return cost.endsStep();
  };
  try {
    if (id === null)
      for (const each of leases.allShared())
        if (add({ ...noEntry, lease: leases.getId(each) })) yield;
    if (lease !== 0 && withKeys)
      for (const key of leases.getKeys(lease, data)) {
        if (!user.read.includes({ key, end: noBytes })) throw TxnFailure.of(Outcome.denied);
        if (add({ ...noEntry, key })) yield;
      }
  } catch (error) {
    if (!(error instanceof TxnFailure)) throw error;
    return { ...reply, outcome: error.outcome, results: none };
  }
  const result = { chunks: output.take(), count: cost.keys, more: false, succeeded: false };
  return { ...reply, outcome: Outcome.ok, results: [{ ...result, results: none, revision }] };
}
