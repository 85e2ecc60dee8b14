import { ClerkError, Feed, toKey, type CallOptions, type Clerk } from "../../../clerk/index.js";
import { toLatin1 } from "../../../lib/bytes.js";
import type { LoggedChange } from "../../support/linearizability/revisions/changeLog.js";
import type { Prng } from "../../support/prng.js";
import { drawCallOptions } from "./burstWork.js";

const name = "feed";
const maxPauseMs = 400;
const maxCallsPerBurst = 5;
const trimChance = 0.1;
const maxKeptEntries = 10;
/** Probabilities that a follower stalls after an entry, and that it then resumes from its cursor in a new loop. */
const stallChance = 0.1;
const resumeChance = 0.5;

/** The feed as the servers have applied it, against which the clients check what they are told. */
export class FeedReferee {
  readonly counts = { appended: 0, unsupported: 0, followed: 0, trimmedCursors: 0 };
  /** The highest ID that has been deleted. */
  trimmedThrough = 0;
  /** The value of each entry, starting with ID 1. */
  readonly #values: string[] = [];
  /** The number of each client's latest applied append. */
  readonly #latest = new Map<string, number>();
  /** The code of each append that was reported as not applied, by its value. */
  readonly #rejected = new Map<string, string>();

  get lastId(): number {
    return this.#values.length;
  }

  /** Checks that IDs follow the commits without gaps, and that each client's appends are applied once and in order. */
  changed(changes: readonly LoggedChange[]): void {
    for (const { key, now } of changes) {
      const [, digits] = new RegExp(`^${toKey(name)}(\\d+)#$`).exec(toLatin1(key)) ?? [];
      if (digits === undefined) continue;
      if (now === undefined) this.trimmedThrough = Math.max(this.trimmedThrough, Number(digits));
      else this.#add(Number(digits), JSON.parse(toLatin1(now.value)) as string);
    }
  }

  /** @param source the call that has returned this entry. */
  checkEntry(source: string, id: number, value: string): void {
    const actual = this.#values[id - 1];
    if (actual !== value) throw new Error(`${source} gave ${value} the ID ${id} of ${actual}`);
  }

  rejected(value: string, code: string): void {
    if (code === "NOT_SUPPORTED") this.counts.unsupported++;
    this.#rejected.set(value, code);
  }

  checkRejections(): void {
    const value = this.#values.find((it) => this.#rejected.has(it));
    if (value !== undefined)
      throw new Error(`append ${value} was applied, but reported ${this.#rejected.get(value)}`);
  }

  #add(id: number, value: string): void {
    if (id !== this.lastId + 1) throw new Error(`entry ${id} follows entry ${this.lastId}`);
    const [client, number] = value.split(".") as [string, string];
    const latest = this.#latest.get(client) ?? 0;
    if (Number(number) <= latest)
      throw new Error(`append ${value} was applied after append ${client}.${latest}`);
    this.#latest.set(client, Number(number));
    this.#values.push(value);
    this.counts.appended++;
  }
}

export interface FeedWorkContext {
  readonly clerk: Clerk;
  readonly prng: Prng;
  readonly referee: FeedReferee;
  /** Whether the cluster may be in C++-compatible mode, which has no watches. */
  readonly mayLackWatches: boolean;
  /** Schedules a task in the client process after `ms`. */
  readonly after: (ms: number, task: () => void) => void;
  /** Called before each append, which permits the cluster version to rise. */
  readonly appending: () => void;
  readonly failed: (error: Error) => void;
}

/** A client that appends to a shared feed in bursts, sometimes trims it, and follows it until its Clerk is closed. */
export class FeedWork {
  /** The last ID that the follower has received, or has skipped after TRIMMED. */
  cursor = 0;
  /** Whether an append has succeeded since `finish`. */
  isFinished = false;
  readonly #client: string;
  readonly #context: FeedWorkContext;
  readonly #feed: Feed<string>;
  #appends = 0;
  #isStopped = false;

  constructor(client: string, context: FeedWorkContext) {
    this.#client = client;
    this.#context = context;
    this.#feed = new Feed<string>(context.clerk, name);
  }

  /** @param delayMs the time until the first append. */
  start(delayMs: number): void {
    const { after, failed } = this.#context;
    after(0, () => void this.#runFollower().catch(failed));
    after(delayMs, () => void this.#runAppender().catch(failed));
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Appends until one append succeeds. */
  finish(): void {
    const run = async (): Promise<void> => {
      do await this.#pause();
      while (!(await this.#append({})));
      this.isFinished = true;
    };
    run().catch(this.#context.failed);
  }

  async #runAppender(): Promise<void> {
    const { prng } = this.#context;
    while (!this.#isStopped) {
      const length = prng.int(1, maxCallsPerBurst);
      await Promise.all(Array.from({ length }, () => this.#call()));
      await this.#pause();
    }
  }

  #call(): Promise<unknown> {
    const { prng, after } = this.#context;
    if (prng.chance(trimChance))
      return this.#feed.trim({ keep: prng.int(0, maxKeptEntries) }).catch(requireClerkError);
    return prng.chance(0.2) ? this.#put() : this.#append(drawCallOptions(prng, after));
  }

  /** Returns whether the append has succeeded. */
  async #append(options: CallOptions): Promise<boolean> {
    const { clerk, prng, referee, appending } = this.#context;
    const value = `${this.#client}.${++this.#appends}`;
    appending();
    try {
      if (prng.chance(0.2)) await this.#feed.appendIn(clerk.transaction(), value).commit(options);
      else referee.checkEntry("append", await this.#feed.append(value, options), value);
      return true;
    } catch (error) {
      const { code, mayHaveHappened } = requireClerkError(error);
      if (code === "INVALID_ARGUMENT" || code === "NOT_A_NUMBER") throw error;
      if (!mayHaveHappened) referee.rejected(value, code);
      return false;
    }
  }

  /** A put may share its batch with an append that the cluster doesn't support, and must not fail with it. */
  async #put(): Promise<void> {
    try {
      await this.#context.clerk.put("beside the feed", `${this.#client}.${this.#appends}`);
    } catch (error) {
      const { code } = requireClerkError(error);
      if (code === "NOT_SUPPORTED" || code === "INVALID_ARGUMENT") throw error;
    }
  }

  async #runFollower(): Promise<void> {
    const { referee, mayLackWatches } = this.#context;
    for (;;) {
      try {
        await this.#follow();
      } catch (error) {
        const { code } = requireClerkError(error);
        if (code === "CLOSED") return;
        if (code === "TRIMMED" && this.cursor < referee.trimmedThrough) {
          referee.counts.trimmedCursors++;
          this.cursor = referee.trimmedThrough;
        } else if (code === "NOT_SUPPORTED" && mayLackWatches) await this.#pause();
        else throw error;
      }
    }
  }

  async #follow(): Promise<void> {
    const { prng, referee } = this.#context;
    for await (const { id, value } of this.#feed.follow({ after: String(this.cursor) })) {
      if (id !== this.cursor + 1)
        throw new Error(`${this.#client} received entry ${id} after entry ${this.cursor}`);
      referee.checkEntry("follow", id, value);
      referee.counts.followed++;
      this.cursor = id;
      if (!prng.chance(stallChance)) continue;
      await this.#pause();
      if (prng.chance(resumeChance)) return;
    }
  }

  #pause(): Promise<void> {
    const { after, prng } = this.#context;
    return new Promise((resolve) => after(prng.between(0, maxPauseMs), resolve));
  }
}

function requireClerkError(error: unknown): ClerkError {
  if (error instanceof ClerkError) return error;
  throw error;
}
