import { watchLimits } from "../options.js";
import type { VersionedStore } from "../store/versionedStore.js";
import { SharedEvent, type WatchedState } from "./events.js";
import type { RangeIndex } from "./rangeIndex.js";
import type { WatchGroup } from "./watchGroup.js";

/** Memory limit of a shared history scan. Above it, each group scans separately. */
const maxCatchUpBytes = 16 * 1024 * 1024;

interface State extends WatchedState {
  readonly data: Pick<VersionedStore, "changes" | "changesFloor">;
}

/**
 * A single history scan shared by many watch groups. When a node fails, all its watchers resume on other nodes, and
 * each would otherwise scan the recent changes separately.
 */
export class CatchUp<Watcher extends { reached: number }> {
  readonly #groups: WatchGroup<Watcher>[] = [];
  readonly #to: number;
  /** The scan has covered all changes up to this revision. */
  #at: number;
  #bytes = 0;

  /** @param to the last broadcast revision. */
  constructor(groups: Iterable<WatchGroup<Watcher>>, { data }: State, to: number) {
    this.#to = to;
    this.#at = to;
    for (const group of groups) {
      const after = group.beginCatchUp();
      if (after < data.changesFloor) {
        // Some of this group's watchers need compacted revisions, so it is handled separately.
        group.endCatchUp(false);
        continue;
      }
      this.#groups.push(group);
      this.#at = Math.min(this.#at, after);
    }
  }

  /** Scans one batch of changes. Returns true when the scan is complete. */
  read({ data, leases }: State, index: RangeIndex<WatchGroup<Watcher>>): boolean {
    if (this.#at < data.changesFloor) return this.#end(false);
    let left = watchLimits.changesPerTick;
    let event: SharedEvent;
    const collect = (group: WatchGroup<Watcher>): void => {
      this.#bytes += group.collectCatchUp(event);
      left--;
    };
    let revision = this.#at;
    const changes = data.changes(revision);
    for (let change = changes.next(); change !== null; change = changes.next()) {
      if (change === undefined) continue;
      const next = change.now.modRevision;
      if (next > this.#to) break;
      if (next > revision && left <= 0) {
        this.#at = revision;
        return false;
      }
      revision = next;
      left--;
      event = new SharedEvent(change, leases);
      index.find(change.now.key, collect);
      if (this.#bytes > maxCatchUpBytes) return this.#end(false);
    }
    return this.#end(true);
  }

  #end(isComplete: boolean): true {
    for (const group of this.#groups) group.endCatchUp(isComplete);
    return true;
  }
}
