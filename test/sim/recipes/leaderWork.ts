import {
  cron,
  whileLeader,
  type CronTick,
  type Leader,
  type Task,
} from "../../../clerk/recipes/index.js";
import type { AppProcess } from "./appProcess.js";
import { timeoutMs, ttlMs, type RecipeContext } from "./context.js";

/** A schedule with a tick every second, and a leader. Each must run in one process at a time. */
export class LeaderWork {
  readonly #context: RecipeContext;
  readonly #started = new Set<number>();
  readonly #ticks = new Map<Leader, AppProcess>();
  readonly #leaders = new Map<Leader, AppProcess>();
  #token = 0;

  constructor(context: RecipeContext) {
    this.#context = context;
  }

  get tickCount(): number {
    return this.#started.size;
  }

  get hasLeader(): boolean {
    return isHeld(this.#leaders);
  }

  /** A process skips ticks while its previous run has time left, and once ten runs hang. */
  mayStartTick(app: AppProcess): boolean {
    const own = [...this.#ticks.keys()].filter((tick) => this.#ticks.get(tick) === app);
    return own.length < 10 && own.every((tick) => tick.overdue.aborted);
  }

  start(app: AppProcess, onError: (error: Error) => void): Task[] {
    const options = { ttlMs, stopTimeoutMs: 300, onError };
    return [
      cron(app.clerk, "tick", "* * * * * *", (tick) => this.#tick(app, tick), {
        ...options,
        timeoutMs,
      }),
      whileLeader(app.clerk, "leader", (leader) => this.#lead(app, leader), options),
    ];
  }

  async #tick(app: AppProcess, tick: CronTick): Promise<void> {
    if (app.isDead) return;
    const { check, profile, trace } = this.#context;
    const scheduledMs = tick.scheduledAt.getTime();
    const subject = `the tick of ${tick.scheduledAt.toISOString()}`;
    trace(app.name, subject);
    check(!this.#started.has(scheduledMs), `${subject} started twice`);
    check(tick.signal.aborted || !isHeld(this.#ticks), `${subject} overlaps another`);
    if (profile !== "clocks" && profile !== "all") {
      check(scheduledMs <= app.clerk.clock.now(), `${subject} started early`);
      check(scheduledMs >= Math.max(...this.#started), `${subject} started after a newer one`);
    }
    this.#started.add(scheduledMs);
    if (this.#context.isHealed) return;
    this.#ticks.set(tick, app);
    await this.#behave(app, tick).finally(() => this.#ticks.delete(tick));
  }

  async #behave(app: AppProcess, tick: CronTick): Promise<void> {
    const { prng, check, count } = this.#context;
    const behavior = prng.chance(0.6) ? "works" : prng.pick(["throws", "hangs", "ignores"]);
    count(`tick ${behavior}`);
    if (behavior === "works") return app.sleep(prng.pick([0, 300, 1_500]), tick.signal);
    if (behavior === "throws") throw new Error("bug");
    if (behavior === "hangs") return app.sleep(Infinity, app.clerk.closed);
    await app.sleep(timeoutMs + 2);
    check(tick.signal.aborted, "a tick did not time out");
    const { ok } = await app.clerk
      .transaction()
      .holding({ ...tick })
      .delete("fenced")
      .commit();
    check(!ok, "a tick has committed after its timeout");
  }

  async #lead(app: AppProcess, leader: Leader): Promise<void> {
    if (app.isDead || leader.signal.aborted) return;
    const { prng, check, trace, isHealed } = this.#context;
    trace(app.name, "is the leader", leader.token);
    check(!this.hasLeader, "there are two leaders");
    check(leader.token > this.#token, "the fencing token did not increase");
    this.#token = leader.token;
    this.#leaders.set(leader, app);
    // A function that returns remains the leader.
    if (isHealed || prng.chance(0.3)) return;
    await app.sleep(prng.between(0, 2 * timeoutMs), leader.signal);
    throw new Error("bug");
  }
}

/** A process that is paused or dead can't know that it has lost its lease. */
function isHeld(holders: ReadonlyMap<Leader, AppProcess>): boolean {
  return [...holders].some(([leader, app]) => app.hasRunFor(0) && !leader.signal.aborted);
}
