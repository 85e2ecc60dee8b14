import { KiB, noBytes } from "../../lib/bytes.js";
import { copyBytes } from "../../lib/freshBytes.js";
import type { Job } from "../../lib/scheduler.js";
import { OperationKind, Outcome, type KvEntry } from "../../proto/keyValue.js";
import { noEntry, none } from "../../proto/keyValueParts.js";
import type { KvStateMachine } from "../state/kvStateMachine.js";
import type { CostLimits } from "../state/log/entries.js";
import { entryOverheadBytes } from "../state/rangeReader.js";
import { createResult, type Output } from "../state/results.js";
import { Cost, TxnFailure } from "../state/transactionCost.js";
import type { User } from "../state/users/users.js";
import type {
  LeaseInfo,
  LeaseListing,
  LeaseListingRequest,
  LeaseQuery,
  LeaseReply,
} from "../store.js";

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
  const add = (entry: KvEntry): void => {
    cost.addKeys(1);
    cost.addBytes(entryOverheadBytes + entry.key.length);
    output.add(entry, OperationKind.read);
    output.reserve(cost.bytes);
  };
  function* visitKeys(handle: number, visit: (key: Uint8Array) => void): Job {
    for (const key of leases.getKeys(handle, data)) {
      if (!user.read.includes({ key, end: noBytes })) throw TxnFailure.of(Outcome.denied);
      visit(key);
      if (cost.endsStep()) yield;
    }
  }
  try {
    if (id === null)
      for (const each of leases.allShared()) {
        if (!user.read.isAll) yield* visitKeys(each, () => cost.addKeys(1));
        add({ ...noEntry, lease: leases.getId(each) });
        if (cost.endsStep()) yield;
      }
    if (lease !== 0 && withKeys) yield* visitKeys(lease, (key) => add({ ...noEntry, key }));
  } catch (error) {
    if (!(error instanceof TxnFailure)) throw error;
    return { ...reply, outcome: error.outcome, results: none };
  }
  const result = createResult(output.take(), revision, { count: cost.keys });
  return { ...reply, outcome: Outcome.ok, results: [result] };
}

/** `describeLeases` is polled, so it runs in one step instead of pausing writes. These limits keep that step short. */
const maxScannedLeases = 65_536;
const maxListingBytes = 512 * KiB;

/** Implements `Store.describeLeases`. */
export function describeLeases(
  { leases: table, data }: KvStateMachine,
  { maxLeases, maxKeysPerLease }: LeaseListingRequest,
  user: User,
  timeMs: number,
): LeaseListing {
  const leases: LeaseInfo[] = [];
  let [scanned, owned, bytes] = [0, 0, 0];
  for (const lease of table.allShared()) {
    if (scanned++ === maxScannedLeases) break;
    const owner = table.getOwner(lease);
    if (!user.isAdmin && owner !== user.name) continue;
    if (owned++ >= maxLeases || bytes >= maxListingBytes) continue;
    const keys: Uint8Array[] = [];
    let visited = 0;
    for (const key of table.getKeys(lease, data)) {
      if (visited++ === maxKeysPerLease) break;
      bytes += entryOverheadBytes + key.length;
      if (user.read.includes({ key, end: noBytes })) keys.push(copyBytes(key));
    }
    bytes += entryOverheadBytes;
    const [ttlMs, leftMs] = [table.ttlMs(lease), table.leftMs(lease, timeMs)];
    leases.push({ id: copyBytes(table.getId(lease)), owner, ttlMs, leftMs, keys });
  }
  const omittedCount = (user.isAdmin ? table.sharedCount : owned) - leases.length;
  return { leases, omittedCount };
}
