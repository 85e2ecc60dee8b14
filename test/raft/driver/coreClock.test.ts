import { describe, expect, test } from "vitest";
import type { RaftEnvironment } from "../../../lib/environment.js";
import { CoreClock } from "../../../raft/driver/coreClock.js";
import {
  getAppends,
  maxElectionTimeoutMs,
  minElectionTimeoutMs,
  heartbeatMs,
  TestNode,
} from "../core/harness.js";

/** A Raft core with its driver's clock. */
class Driven {
  readonly node: TestNode;
  readonly #clock: CoreClock;
  #diskSteps = 0;

  constructor(node: TestNode) {
    this.node = node;
    const environment = { now: () => node.now } as RaftEnvironment;
    this.#clock = new CoreClock(environment, minElectionTimeoutMs, () => {});
  }

  /** Simulates the process resuming after a pause of `ms`. */
  wakeAfter(ms: number): void {
    this.node.now += ms;
    this.#clock.tick(this.node.core, this.#diskSteps);
  }

  stepDisk(): void {
    this.#diskSteps++;
  }

  get deadline(): number {
    return this.#clock.deadline(this.node.core);
  }
}

const longSleep = 10 * maxElectionTimeoutMs;

describe("after a process pause", () => {
  test("a leader reads pending replies before it checks for a quorum", () => {
    const driven = new Driven(new TestNode().electAndSync());
    const { node } = driven;
    driven.wakeAfter(heartbeatMs);
    const appends = getAppends(node.ready());
    driven.wakeAfter(longSleep);
    expect(node.core.role).toBe("leader");
    for (const append of appends) node.acknowledge(append);
    driven.wakeAfter(minElectionTimeoutMs);
    expect(node.core.role).toBe("leader");
  });

  test("a leader without replies steps down shortly afterwards", () => {
    const driven = new Driven(new TestNode().electAndSync());
    driven.wakeAfter(longSleep);
    const { deadline, node } = driven;
    expect(deadline).toBeGreaterThan(node.now);
    expect(deadline - node.now).toBeLessThan(minElectionTimeoutMs);
    driven.wakeAfter(deadline - node.now);
    expect(node.core.role).toBe("follower");
  });

  test("a leader whose timers always fire late still steps down", () => {
    const driven = new Driven(new TestNode().electAndSync());
    const { node } = driven;
    for (let tick = 0; tick < 20; tick++) {
      driven.wakeAfter(minElectionTimeoutMs);
      node.ready();
    }
    expect(node.core.role).not.toBe("leader");
  });

  test("a follower reads pending messages from its leader before it requests votes", () => {
    const driven = new Driven(new TestNode());
    const { node } = driven;
    driven.wakeAfter(longSleep);
    expect(node.core.role).toBe("follower");
    driven.wakeAfter(driven.deadline - node.now);
    expect(node.core.role).toBe("pre-candidate");
  });

  test("a disk counts as stalled only after pending completions were processed", () => {
    const driven = new Driven(new TestNode().electAndSync());
    const { node } = driven;
    node.propose("a");
    const appends = getAppends(node.ready());
    driven.wakeAfter(longSleep);
    for (const append of appends) node.acknowledge(append);
    driven.stepDisk();
    driven.wakeAfter(minElectionTimeoutMs);
    expect(node.core.role).toBe("leader");
  });
});

test("a timeout fires immediately if the process was not paused", () => {
  const driven = new Driven(new TestNode());
  driven.wakeAfter(driven.deadline - driven.node.now);
  expect(driven.node.core.role).toBe("pre-candidate");
});
