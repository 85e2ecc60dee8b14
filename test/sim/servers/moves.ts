import { withNews } from "../../../kvserver/members/plan.js";
import type { Members } from "../../../raft/core/index.js";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import type { Invariants } from "../invariants.js";
import { stayingIn, type MemberTuning } from "../memberChanges.js";
import type { SimServer } from "./simServer.js";

/** A move comes with so many changes of the members, because a server is down while it moves. */
const changesPerMove = 3;
/** The leader logs new addresses after this time at the latest. */
const newsMs = 200;

interface Cluster {
  readonly clock: VirtualClock;
  readonly invariants: Invariants;
  readonly tuning: MemberTuning;
  readonly members: () => readonly SimServer[];
  readonly addressesOf: (id: number) => readonly string[];
  readonly clientsFind: (ids: readonly number[]) => boolean;
}

/** Gives servers new addresses at any time, and lets the leader log them, as `KvNode` does. */
export class Moves {
  readonly #cluster: Cluster;
  readonly #prng: Prng;
  #isStopped = false;

  constructor(cluster: Cluster, prng: Prng) {
    this.#cluster = cluster;
    this.#prng = prng;
  }

  start(): void {
    if (this.#cluster.tuning.maxIntervalMs === Infinity) return;
    this.#moveLater();
    this.#logNews();
  }

  /** Moves no more servers. */
  stop(): void {
    this.#isStopped = true;
  }

  /** Whether the cluster knows all addresses. */
  get areKnown(): boolean {
    const { invariants, tuning } = this.#cluster;
    const { committed } = invariants.members;
    return tuning.maxIntervalMs === Infinity || this.#withNews(committed) === committed;
  }

  #moveLater(): void {
    const { clock, tuning, invariants, members, clientsFind } = this.#cluster;
    clock.after(this.#prng.between(0, changesPerMove * tuning.maxIntervalMs), () => {
      if (this.#isStopped) return;
      const server = this.#prng.pick(members());
      const { committed, inUse } = invariants.members;
      const mayMove = inUse.every((record) =>
        clientsFind(stayingIn(record.members).filter((id) => id !== server.id)),
      );
      // Before the log names the members, clients can't learn an address.
      if (committed.index > 0 && mayMove) server.move();
      this.#moveLater();
    });
  }

  #logNews(): void {
    const { clock, members } = this.#cluster;
    // Raft refuses the change while another one is under way.
    for (const server of members()) {
      if (server.core?.role !== "leader") continue;
      const { record } = server.core.log.configurations.newest.value;
      const next = this.#withNews(record);
      if (record.index > 0 && next !== record) server.changeMembers(next);
    }
    clock.after(newsMs, () => this.#logNews());
  }

  #withNews(members: Members): Members {
    const { addressesOf } = this.#cluster;
    return withNews(members, (id) => ({ addresses: addressesOf(id), certificateId: undefined }));
  }
}
