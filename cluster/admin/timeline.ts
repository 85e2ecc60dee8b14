import type { NodeStatus } from "../../proto/nodeStatus.js";
import type { Members } from "../../raft/core/index.js";
import type { TimelineEvent } from "./apiTypes.js";
import type { Verdict } from "./diagnosis/diagnosis.js";
import { getFindingKey } from "./findingLog.js";
import { findLeader, type Observation } from "./observer.js";

const maxEvents = 500;
/** The nodes of a cluster start, and elect their first leader, within this time. */
const maxStartupMs = 60_000;
const roleChanges = {
  voter: "was promoted to voter",
  learner: "became a learner",
  leaving: "is leaving",
};

/** Cluster events since this node started, derived by comparing successive observations. */
export class Timeline {
  /** Recorded events, newest first. */
  readonly events: (TimelineEvent & { key: string })[] = [];
  #firstMs: number | undefined;
  #term = 0;
  #leader: number | undefined;
  #members: Members | null = null;
  readonly #startedMs = new Map<number, number>();
  readonly #backupMs = new Map<number, number>();
  /** Findings from the previous observation, keyed by finding ID and node. */
  #found = new Map<string, string>();
  /** Active findings that have been recorded in `events`. */
  readonly #noted = new Map<string, string>();

  /** Replaces the event with the same `key`, so that repeats don't evict others. */
  add(kind: TimelineEvent["kind"], text: string, atMs: number, key = text, count = 1): void {
    const at = this.events.findIndex((event) => event.key === key);
    const [old] = at < 0 ? [] : this.events.splice(at, 1);
    const past = old && (old.history ?? { count: 1, firstMs: old.atMs });
    const history = past && { ...past, count: past.count + count };
    // Insert by time, because starts and backups are reported after the fact.
    const newer = this.events.findLastIndex((event) => event.atMs > atMs);
    this.events.splice(newer + 1, 0, { atMs, kind, text, key, ...(history && { history }) });
    this.events.length = Math.min(this.events.length, maxEvents);
  }

  compare({ nodes, atMs }: Observation, members: Members, { findings }: Verdict): void {
    for (const node of nodes) {
      this.#compareStart(node, atMs);
      this.#compareBackup(node, atMs);
    }
    this.#compareLeader(nodes, atMs);
    this.#compareMembers(members, atMs);
    // Waiting for the other nodes and for the first election is no incident, unless it lasts.
    this.#firstMs ??= atMs;
    if (this.#leader === undefined && atMs - this.#firstMs < maxStartupMs) return;
    this.#compareFindings(new Map(findings.map((it) => [getFindingKey(it), it.what])), atMs);
  }

  /** Debounces findings: one is recorded as raised or resolved only after two consecutive observations agree. */
  #compareFindings(now: Map<string, string>, atMs: number): void {
    const before = this.#found;
    this.#found = now;
    for (const [id, what] of now) {
      if (this.#noted.has(id) || !before.has(id)) continue;
      this.#noted.set(id, what);
      this.add("finding", what, atMs, id);
    }
    for (const [id, what] of this.#noted) {
      if (now.has(id) || before.has(id)) continue;
      this.#noted.delete(id);
      this.add("finding", `Resolved: ${what}`, atMs, id, 0);
    }
  }

  #compareStart({ id, status }: NodeStatus, atMs: number): void {
    const startedMs = status?.load?.startedMs ?? 0;
    if (startedMs === 0 || startedMs === this.#startedMs.get(id)) return;
    this.#startedMs.set(id, startedMs);
    this.add("start", `Node ${id} started`, atMs - status!.uptimeMs);
  }

  #compareBackup({ id, status }: NodeStatus, atMs: number): void {
    const backupMs = status?.lastBackupMs ?? 0;
    if (backupMs === 0 || backupMs === this.#backupMs.get(id)) return;
    this.#backupMs.set(id, backupMs);
    // The other node's clock may be skewed, so use it only to compute how long ago the backup was.
    const agoMs = Math.max(0, status!.clockMs - backupMs);
    this.add("backup", `A backup was taken from node ${id}`, atMs - agoMs);
  }

  #compareLeader(nodes: readonly NodeStatus[], atMs: number): void {
    const leader = findLeader(nodes);
    if (leader === undefined || (leader.status!.term === this.#term && leader.id === this.#leader))
      return;
    const { term } = leader.status!;
    // The first leader that this node sees may have been elected long ago.
    const isFirst = this.#leader === undefined;
    this.#term = term;
    this.#leader = leader.id;
    if (isFirst) this.add("start", `Node ${leader.id} is the leader in term ${term}`, atMs);
    else this.add("election", `Node ${leader.id} became the leader in term ${term}`, atMs);
  }

  #compareMembers(now: Members, atMs: number): void {
    const before = this.#members;
    this.#members = now;
    if (before === null || before.index === now.index) return;
    for (const { id, role } of now.members) {
      const old = before.members.find((member) => member.id === id);
      if (old?.role === role) continue;
      const what = old === undefined ? `was added (${role})` : roleChanges[role];
      this.add("members", `Node ${id} ${what}`, atMs);
    }
    for (const { id } of before.members)
      if (!now.members.some((member) => member.id === id))
        this.add("members", `Node ${id} was removed from the cluster`, atMs);
  }
}
