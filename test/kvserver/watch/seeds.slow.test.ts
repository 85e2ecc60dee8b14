import { ok } from "node:assert/strict";
import { expect, test } from "vitest";
import { RangeIndex } from "../../../kvserver/watch/rangeIndex.js";
import { Outcome, prefixRange, type Range, type WatchReply } from "../../../proto/keyValue.js";
import { bytes } from "../../support/bytes.js";
import { isInRange } from "../../support/modelStore.js";
import { Prng } from "../../support/prng.js";
import { getSampleSize } from "../../support/thorough.js";
import { formatEvents, keyRange, WatchClient, WatchedNode } from "./watchedNode.js";

/* Randomized test: each client must see exactly the logged changes, in complete revisions. */

const ranges: readonly Range[][] = [
  [prefixRange(bytes(""))],
  [prefixRange(bytes("a"))],
  [keyRange("a1")],
  [keyRange("b1"), { key: bytes("a2"), end: bytes("b") }],
];

/** Consumes a watch like the Clerk does, restarting it after a failure or reset. */
class Follower {
  /** Whether the client applies backpressure at random. */
  blocks = true;
  readonly #node: WatchedNode;
  readonly #ranges: readonly Range[];
  readonly #previous: boolean;
  #client = new WatchClient();
  #from = 2;
  #resets = 0;
  #fragments: WatchReply[] = [];
  readonly #allowsFragments: boolean;
  readonly #prng: Prng;

  /** @param own a key that is never written, which stops this watch from sharing events with others. */
  constructor(node: WatchedNode, prng: Prng, own: string | null) {
    this.#node = node;
    this.#ranges = [...prng.pick(ranges), ...(own === null ? [] : [keyRange(own)])];
    this.#previous = prng.chance(0.5);
    this.#allowsFragments = prng.chance(0.5);
    this.#prng = prng;
    this.#watch();
  }

  reconnect(): void {
    this.#client.cancel();
    this.#watch();
  }

  set open(open: boolean) {
    this.#client.open = open;
  }

  /** Compares the events received since the last check with the log. */
  check(log: readonly LoggedChange[]): void {
    for (const reply of this.#client.replies.splice(0)) {
      const { outcome, revision } = reply;
      if (outcome === Outcome.compacted) {
        ok(this.#from <= this.#node.data.floor, "a watch was reset unnecessarily");
        this.#from = this.#node.data.revision + 1;
        this.#resets++;
        continue;
      }
      this.#fragments.push(reply);
      ok(this.#allowsFragments || !reply.fragment, "a revision was split");
      if (reply.fragment) continue;
      const expected = log.filter(
        (change) =>
          change.revision >= this.#from &&
          change.revision <= revision &&
          this.#ranges.some((range) => isInRange(bytes(change.key), range)),
      );
      const seen = formatEvents(this.#fragments.splice(0));
      const wanted = expected.map(({ event, before }) => event + (this.#previous ? before : ""));
      ok(seen.join() === wanted.join(), `a watcher's events differ from the log: ${seen[0]}`);
      this.#from = revision + 1;
    }
    if (this.#client.ended) this.#watch();
  }

  get resets(): number {
    return this.#resets;
  }

  get reached(): number {
    return this.#from - 1;
  }

  #watch(): void {
    const client = (this.#client = new WatchClient());
    this.#fragments = [];
    client.onReply = () => {
      if (this.blocks && this.#prng.chance(0.2)) client.open = false;
      // Makes the hub yield between any two steps.
      this.#node.spend(1);
    };
    const request = { ranges: this.#ranges, previous: this.#previous, from: this.#from };
    this.#node.watch(client, request, { allowsFragments: this.#allowsFragments });
  }
}

interface LoggedChange {
  readonly revision: number;
  readonly key: string;
  /** The event in `formatEvents` format, without the previous value. */
  readonly event: string;
  /** The previous value, as in `formatEvents`. */
  readonly before: string;
}

/** Returns the number of watch resets and the number of revisions left unreported. */
function randomRun(
  seed: number,
  maxValueBytes: number,
  ownGroups = 0,
  maxChanges = 3,
): { resets: number; missing: number } {
  const prng = new Prng(seed);
  const node = new WatchedNode({
    maxHistoryBytes: maxValueBytes * maxChanges * prng.pick([13, 130]),
  });
  const log: LoggedChange[] = [];
  const values = new Map<string, string>();
  const followers = Array.from(
    { length: 8 + ownGroups },
    (_, i) => new Follower(node, prng, i < 8 ? null : `own${i}`),
  );
  const write = (): void => {
    const changes: Record<string, string | null> = {};
    const revision = node.data.revision + 1;
    const count = prng.int(1, prng.chance(0.05) ? maxChanges : 3);
    for (let i = count; i > 0; i--) {
      const key =
        count > 3 && prng.chance(0.99)
          ? `${prng.pick(["a", "c"])}${i}`
          : prng.pick(["a1", "a2", "a3", "b1"]);
      const before = values.get(key) ?? null;
      if (key in changes) continue;
      const value = prng.chance(0.2) ? null : `${revision}`.padEnd(prng.int(1, maxValueBytes), ".");
      if (value === null && before === null) continue;
      changes[key] = value;
      if (value === null) values.delete(key);
      else values.set(key, value);
      const event = `${revision} ${key}${value === null ? "" : `=${value}`}`;
      log.push({ revision, key, event, before: before === null ? "" : `<${before}` });
    }
    node.write(changes);
  };
  const checkAll = (): void => followers.forEach((follower) => follower.check(log));
  for (let step = 0; step < 200; step++) {
    const follower = prng.pick(followers);
    const chance = prng.float();
    if (chance < 0.6) write();
    else if (chance < 0.75) follower.open = prng.chance(0.5);
    else if (chance < 0.8) follower.reconnect();
    else if (chance < 0.85 && ownGroups > 0) followers.forEach((each) => each.reconnect());
    else if (chance < 0.82)
      node.installSnapshot(
        () => node.run(prng.int(0, 100)),
        () => Array.from({ length: prng.int(0, 5) }, write),
      );
    else if (chance < 0.93) node.clock.step(node.clock.now + 5);
    else node.run(prng.pick([0, 0, 0, 6_000]));
    checkAll();
  }
  for (const follower of followers) {
    follower.blocks = false;
    follower.open = true;
  }
  node.run(6_000);
  checkAll();
  node.run(6_000);
  checkAll();
  return {
    resets: followers.reduce((sum, follower) => sum + follower.resets, 0),
    missing: followers.reduce((sum, { reached }) => sum + node.data.revision - reached, 0),
  };
}

test("each watcher sees exactly the logged changes or is reset", () => {
  const runs = Array.from({ length: getSampleSize(25) }, (_, seed) => randomRun(seed, 50));
  expect(runs.every(({ missing }) => missing === 0)).toBe(true);
  expect(runs.filter(({ resets }) => resets > 0).length).toBeGreaterThan(getSampleSize(3) - 1);
});

test("multi-range watchers that fail over together see exactly the logged changes", () => {
  const runs = Array.from({ length: getSampleSize(25) }, (_, seed) => randomRun(seed, 50, 30));
  expect(runs.every(({ missing }) => missing === 0)).toBe(true);
});

test("a watcher that lags far behind gets its events in several replies", () => {
  const runs = Array.from({ length: getSampleSize(3) }, (_, seed) => randomRun(seed, 60_000));
  expect(runs.every(({ missing }) => missing === 0)).toBe(true);
});

test("revisions of thousands of changes are delivered completely or not at all", () => {
  const runs = Array.from({ length: getSampleSize(3) }, (_, seed) => randomRun(seed, 10, 0, 4_000));
  expect(runs.every(({ missing }) => missing === 0)).toBe(true);
});

test("the range index finds exactly the ranges that contain a key", () => {
  const prng = new Prng(1);
  const randomKey = (): Uint8Array =>
    Uint8Array.from({ length: prng.int(0, 3) }, () => prng.pick([0, 1, 128, 255]));
  const index = new RangeIndex<Range>();
  const added: ReturnType<typeof index.add>[] = [];
  for (let step = 0; step < 2_000; step++) {
    const range = { key: randomKey(), end: randomKey() };
    if (added.length === 0 || prng.chance(0.55)) added.push(index.add(range, range));
    else index.remove(added.splice(prng.int(0, added.length - 1), 1)[0]!);
    const key = randomKey();
    const found: Range[] = [];
    index.find(key, (item) => found.push(item));
    const expected = added.filter(({ item }) => isInRange(key, item));
    ok(found.length === expected.length && expected.every(({ item }) => found.includes(item)));
  }
});
