import type { CoreNode, World } from "./coreNode.js";
import type { Prng } from "../../support/prng.js";

/** Clients stop proposing at a node with so many uncommitted entries. */
const maxUncommitted = 500;

/** Proposes commands, each of them unique, and asks for reads. */
export class Workload {
  readonly #world: World;
  readonly #nodes: readonly CoreNode[];
  readonly #prng: Prng;
  #isStopped = false;
  #commands = 0;

  constructor(world: World, nodes: readonly CoreNode[], prng: Prng) {
    this.#world = world;
    this.#nodes = nodes;
    this.#prng = prng;
  }

  start(): void {
    const { maxIntervalMs, readChance } = this.#world.tuning.workload;
    this.#world.clock.after(this.#prng.between(0, maxIntervalMs), () => {
      if (this.#isStopped) return;
      const node = this.#choose();
      if (this.#prng.chance(readChance)) node.read();
      else if (backlog(node) < maxUncommitted) this.propose(node);
      this.start();
    });
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Proposes one batch; returns the index of its last command, or 0. */
  propose(node: CoreNode): number {
    const { maxBatch } = this.#world.tuning.workload;
    const commands = Array.from({ length: this.#prng.int(1, maxBatch) }, () => this.#command());
    const result = node.propose(commands);
    if (result?.outcome !== "accepted") return 0;
    const first = result.lastIndex - commands.length + 1;
    commands.forEach((command, at) =>
      this.#world.invariants.proposalAccepted(first + at, result.term, command),
    );
    return result.lastIndex;
  }

  /** Mostly a node that believes that it leads, which may be an old leader. */
  #choose(): CoreNode {
    const leaders = this.#nodes.filter(({ core }) => core?.role === "leader");
    return leaders.length > 0 && this.#prng.chance(0.9)
      ? this.#prng.pick(leaders)
      : this.#prng.pick(this.#nodes);
  }

  #command(): Uint8Array {
    const bytes = new Uint8Array(this.#prng.int(4, this.#world.tuning.workload.maxCommandBytes));
    new DataView(bytes.buffer).setUint32(0, ++this.#commands);
    return bytes;
  }
}

function backlog({ core }: CoreNode): number {
  return core === null ? 0 : core.log.lastIndex - core.log.commitIndex;
}
