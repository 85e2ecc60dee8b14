import type { Servers } from "./servers/servers.js";
import type { RunResult } from "./simCluster.js";

/** Aggregates statistics across runs. */
export class Totals {
  simulatedMs = 0;
  readonly failedSeeds: number[] = [];
  #seeds = 0;
  #operations = 0;
  #completed = 0;
  #committed = 0;
  #locked = 0;
  #clerkMoves = 0;
  #events = 0;
  readonly #etcd = { etcdCalls: 0, forwarded: 0, reproposed: 0, resent: 0 };
  readonly #feeds = { appended: 0, unsupported: 0, followed: 0, trimmedCursors: 0 };
  readonly #upgrades = { rollbacks: 0, raiseCalls: 0, raiseCrashes: 0 };
  readonly #members = { changes: 0, removals: 0, jointCrashes: 0 };
  readonly #faults = new Map<string, number>();
  readonly #startedAt = performance.now();

  add(run: RunResult & Partial<Servers["counters"]>): void {
    this.#seeds++;
    this.simulatedMs += run.simulatedMs;
    this.#committed += run.committed;
    this.#events += run.events;
    this.#members.changes += run.members.changes;
    this.#members.removals += run.members.removals;
    this.#members.jointCrashes += run.members.jointCrashes;
    this.#operations += run.operations ?? 0;
    this.#completed += run.responded ?? 0;
    this.#clerkMoves += run.clerkMoves ?? 0;
    this.#locked += run.locked ?? 0;
    for (const name of ["etcdCalls", "forwarded", "reproposed", "resent"] as const)
      this.#etcd[name] += run[name] ?? 0;
    for (const name of ["appended", "unsupported", "followed", "trimmedCursors"] as const)
      this.#feeds[name] += run[name] ?? 0;
    for (const name of ["rollbacks", "raiseCalls", "raiseCrashes"] as const)
      this.#upgrades[name] += run[name] ?? 0;
    for (const [kind, count] of Object.entries(run.faults))
      this.#faults.set(kind, (this.#faults.get(kind) ?? 0) + count);
  }

  failed(seed: number): void {
    this.#seeds++;
    this.failedSeeds.push(seed);
  }

  line(): string {
    const simulated = this.simulatedMs / 1_000;
    return (
      `${this.#seeds} seeds, ${simulated.toFixed(0)} simulated s ` +
      `(${(simulated / this.#realSeconds).toFixed(0)} per real s), ` +
      `${this.#committed} entries committed, ${this.failedSeeds.length} violations`
    );
  }

  summary(): string {
    const simulated = this.simulatedMs / 1_000;
    const { user, system } = process.cpuUsage();
    const processor = (user + system) / 1_000_000;
    const faults = [...this.#faults].sort((a, b) => b[1] - a[1]);
    const faultSummary = faults.reduce((sum, [, count]) => sum + count, 0);
    const { etcdCalls, forwarded, reproposed, resent } = this.#etcd;
    const { appended, unsupported, followed, trimmedCursors } = this.#feeds;
    const { rollbacks, raiseCalls, raiseCrashes } = this.#upgrades;
    return [
      `seeds              ${this.#seeds}`,
      `simulated          ${simulated.toFixed(0)} s`,
      `real               ${this.#realSeconds.toFixed(0)} s (${processor.toFixed(0)} s CPU)`,
      `simulated / real s ${(simulated / this.#realSeconds).toFixed(0)} s`,
      `client operations  ${this.#operations}, ${this.#completed} completed`,
      `etcd calls         ${etcdCalls} completed`,
      `forwarded writes   ${forwarded}, ${reproposed} proposed again in a later term, ${resent} in the same term`,
      `feed appends       ${appended} applied, ${unsupported} not supported`,
      `feed followers     ${followed} entries received, ${trimmedCursors} cursors trimmed`,
      `upgrades           ${rollbacks} rollbacks, ${raiseCalls} calls of RaiseVersion, ${raiseCrashes} crashes during a raise`,
      `entries committed  ${this.#committed}`,
      `moves of Clerks    ${this.#clerkMoves}`,
      `locks held         ${this.#locked}`,
      `member records     ${this.#members.changes} committed, ${this.#members.removals} members removed`,
      `joint crashes      ${this.#members.jointCrashes} leaders crashed during joint consensus`,
      `events             ${this.#events}`,
      `faults             ${faultSummary}`,
      ...faults.map(([kind, count]) => `  ${kind.padEnd(24)} ${count}`),
      `violations         ${this.failedSeeds.length}${this.failedSeeds.map((seed) => ` ${seed}`).join("")}`,
    ].join("\n");
  }

  get #realSeconds(): number {
    return (performance.now() - this.#startedAt) / 1_000;
  }
}
