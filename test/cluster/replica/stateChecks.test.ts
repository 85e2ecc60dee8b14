import { expect, test } from "vitest";
import { StateChecks } from "../../../cluster/replica/stateChecks.js";
import { silentLogger } from "../../../lib/logger.js";
import { firstMembers } from "../../../raft/core/members.js";
import type { Raft } from "../../../raft/raft.js";
import { createWrite, machineOfVersion2 } from "../../kvserver/commands.js";
import { bytes } from "../../support/bytes.js";

/** The leader of a two-node cluster that applies entries immediately. */
class Leader {
  /** The hash that the peer returns, or null to simulate a timeout. */
  response: number | null = null;
  readonly checks: StateChecks;
  readonly #machine = machineOfVersion2();
  #index = 0;
  #poll: () => void = () => {};

  constructor() {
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
                done(this.response === null ? null : { hash: this.response }),
            },
    };
    this.checks = new StateChecks({
      raft: raft as unknown as Raft,
      environment: {
        now: () => 0,
        random: () => 0,
        setTimer: (_ms, task) => {
          this.#poll = task;
          return () => {};
        },
      },
      state: { machine: this.#machine, lastApplied: Infinity },
      log: silentLogger,
      everyMs: 1,
    });
    this.checks.roleChanged(true);
  }

  /** This node's hash at the latest Check entry. */
  get hash(): number {
    return this.checks.hashAt(this.#index);
  }

  put(key: string): void {
    this.#machine.apply(createWrite({ operations: [{ key: bytes(key) }] }), ++this.#index);
  }

  /** Advances time to the leader's next poll. */
  poll(): void {
    this.#poll();
  }

  #apply(command: Uint8Array): number {
    this.#index++;
    this.#machine.apply(command, this.#index);
    void this.checks.applied(this.#index, command);
    return this.#index;
  }
}

type Done = (reply: { hash: number } | null) => void;

test("a divergence is reported until a later check shows matching hashes", () => {
  const leader = new Leader();
  leader.put("key");
  leader.poll();
  leader.response = leader.hash + 1;
  leader.poll();
  expect(leader.checks.differing).toEqual([0, 1]);
  // The peer is too busy to respond in time.
  leader.response = null;
  for (let polls = 0; polls < 5; polls++) leader.poll();
  expect(leader.checks.differing).toEqual([0, 1]);
  leader.response = leader.hash;
  leader.poll();
  expect(leader.checks.differing).toEqual([]);
});
