import { expect, test } from "vitest";
import { LogClock } from "../../../kvserver/service/logClock.js";
import { StateChecks } from "../../../kvserver/service/stateChecks.js";
import { KvStateMachine } from "../../../kvserver/state/stateMachine.js";
import { silentLogger } from "../../../lib/logger.js";
import { firstMembers } from "../../../raft/core/members.js";
import type { Raft } from "../../../raft/raft.js";
import { bytes, writeOf } from "../commands.js";

/** The leader of two nodes, whose entries are applied at once. */
class Leader {
  /** What the other node answers when it is asked for its hash; null: it does not answer in time. */
  answer: number | null = null;
  readonly checks: StateChecks;
  readonly #machine = new KvStateMachine();
  #index = 0;
  #look: () => void = () => {};

  constructor() {
    this.#machine.raiseVersion({ version: 2, id: new Uint8Array(16) });
    const raft = {
      id: 0,
      clusterVersion: 2,
      committedMembers: firstMembers([0, 1].map((id) => ({ id, addresses: [] }))),
      start: (command: Uint8Array) => ({ index: this.#apply(command) }),
      channelTo: (node: number) =>
        node === 0
          ? undefined
          : {
              callMethod: (_method: unknown, _controller: unknown, _request: unknown, done: Done) =>
                done(this.answer === null ? null : { hash: this.answer }),
            },
    };
    this.checks = new StateChecks({
      raft: raft as unknown as Raft,
      environment: {
        now: () => 0,
        random: () => 0,
        setTimer: (_ms, task) => {
          this.#look = task;
          return () => {};
        },
      },
      clock: new LogClock(() => 0),
      state: { machine: this.#machine, lastApplied: Infinity },
      log: silentLogger,
      everyMs: 1,
    });
    this.checks.roleChanged(true);
  }

  /** This node's hash at the newest Check. */
  get hash(): number {
    return this.checks.hashAt(this.#index);
  }

  put(key: string): void {
    this.#machine.apply(writeOf({ operations: [{ key: bytes(key) }] }), ++this.#index);
  }

  /** Time passes until the leader looks again. */
  look(): void {
    this.#look();
  }

  #apply(command: Uint8Array): number {
    this.#index++;
    this.#machine.apply(command, this.#index);
    this.checks.applied(this.#index, command, this.#machine);
    return this.#index;
  }
}

type Done = (reply: { hash: number } | null) => void;

test("a difference is known until the nodes have shown that it is gone", () => {
  const leader = new Leader();
  leader.put("key");
  leader.look();
  leader.answer = leader.hash + 1;
  leader.look();
  expect(leader.checks.differing).toEqual([0, 1]);
  // The other node is too busy to answer in time.
  leader.answer = null;
  for (let looks = 0; looks < 5; looks++) leader.look();
  expect(leader.checks.differing).toEqual([0, 1]);
  leader.answer = leader.hash;
  leader.look();
  expect(leader.checks.differing).toEqual([]);
});
