/** A reference model of the log, used to verify recovery. */

import type { LogEntry, HardState, SnapshotMeta } from "../../../raft/core/types.js";
import { outline } from "./support.js";

/** The log at one point in time. Each entry yields a state, because a crash may occur between any two. */
export interface LogState {
  readonly hardState: HardState;
  readonly log: readonly LogEntry[];
  /** Index and term preceding the first log entry. */
  readonly base: SnapshotMeta;
}

export const nothing: LogState = {
  hardState: { term: 0, votedFor: -1 },
  log: [],
  base: { index: 0, term: 0 },
};

/** Returns the intermediate states of a save. A crash may leave any of them. */
export function getIntermediateStates(
  from: LogState,
  hardState: HardState | null,
  entries: readonly LogEntry[],
): LogState[] {
  const states: LogState[] = [];
  let now = from;
  if (hardState !== null) states.push((now = { ...now, hardState }));
  for (const entry of entries) {
    const log = now.log.filter(({ index }) => index < entry.index);
    states.push((now = { ...now, log: [...log, entry] }));
  }
  return states;
}

/** Returns whether the recovered data matches this state. */
export function matches(
  { hardState, log }: LogState,
  foundState: HardState,
  snapshot: SnapshotMeta | null,
  found: readonly LogEntry[],
): boolean {
  if (hardState.term !== foundState.term || hardState.votedFor !== foundState.votedFor)
    return false;
  const after = snapshot?.index ?? 0;
  const first = found[0]?.index ?? after + 1;
  if (first > after + 1) return false;
  const kept = holds(log, snapshot) ? log.filter(({ index }) => index >= first) : [];
  return kept.length === found.length && kept.every((entry, i) => same(entry, found.at(i)!));
}

function holds(log: readonly LogEntry[], snapshot: SnapshotMeta | null): boolean {
  if (snapshot === null) return true;
  const at = log.find(({ index }) => index === snapshot.index);
  // If the entry was compacted, the log starts right after the snapshot.
  return at === undefined ? log[0]?.index === snapshot.index + 1 : at.term === snapshot.term;
}

function same(a: LogEntry, b: LogEntry): boolean {
  if (a.index !== b.index || a.term !== b.term || a.type !== b.type) return false;
  return Buffer.compare(a.command, b.command) === 0;
}

export function describeLog(
  { term, votedFor }: HardState,
  snapshot: SnapshotMeta | null,
  entries: readonly LogEntry[],
): string {
  return `term ${term} vote ${votedFor} snapshot ${JSON.stringify(snapshot)} ${outline(entries)}`;
}
