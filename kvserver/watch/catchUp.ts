import type { Job } from "../../lib/scheduler.js";
import { Scan, type ScannedState } from "./scan.js";
import { comparePositions, toEndPosition, inSteps, type Watcher } from "./watcher.js";

export interface CatchUpOwner {
  readonly state: { readonly machine: ScannedState };
  /** Returns the last revision that may be read. It grows while the job runs. */
  getTarget(): number;
  canRead(scan: Scan): boolean;
  /** Hands the watcher to the broadcast if it is up to date. */
  join(watcher: Watcher): void;
  /** Takes back a watcher that still lags. */
  fallBehind(watcher: Watcher): void;
}

/**
 * Reads the history once for many lagging watchers, such as those that resume here after another node has failed. Each
 * receives events from the moment the scan reaches its position, until it is up to date or its client is not ready.
 */
export function* catchUp(watchers: Watcher[], owner: CatchUpOwner): Job {
  watchers.sort((a, b) => comparePositions(a.position, b.position));
  const scan = new Scan(watchers[0]!.position);
  // A fixed goal ends the scan even under constant writes, so that other watchers are not starved.
  const goal = owner.getTarget();
  const isAttached = (watcher: Watcher): boolean => watcher.scan === scan;
  const offered = (watcher: Watcher, isTaken: boolean): void => {
    if (!isTaken) owner.fallBehind(watcher);
    else if (isAttached(watcher)) owner.join(watcher);
    if (!isAttached(watcher)) scan.remove(watcher);
  };
  for (const watcher of watchers) watcher.scan = scan;
  for (let reached = 0; ; yield) {
    if (!watchers.some((watcher, i) => i < reached && isAttached(watcher))) {
      if (reached === watchers.length) return;
      scan.skipTo(watchers[reached]!.position);
    }
    const first = reached;
    for (; reached < watchers.length; reached++)
      if (comparePositions(watchers[reached]!.position, scan.position) > 0) break;
    yield* inSteps(watchers.slice(first, reached), (watcher) => scan.add(watcher));
    if (!owner.canRead(scan)) break;
    const limit = watchers[reached]?.position ?? toEndPosition(owner.getTarget());
    yield* scan.advance(owner.state.machine, limit, offered);
    const end = scan.position;
    if (reached < watchers.length || end.revision < goal || end.offset > 0) continue;
    // Advance the watchers that had no events in the last chunk.
    const empty = { start: end, end, events: [], bytes: 0, eventCount: 0 };
    yield* inSteps(watchers, (watcher) => {
      if (isAttached(watcher)) offered(watcher, watcher.take(empty));
    });
    break;
  }
  yield* inSteps(watchers, (watcher) => {
    if (isAttached(watcher)) owner.fallBehind(watcher);
  });
}
