import { setTimeout as sleep } from "node:timers/promises";
import type { Clerk } from "../../clerk/index.js";
import { eventually } from "./eventually.js";
import type { NodeProcess, ProcessCluster } from "./processCluster.js";

/** What a removed node exits with. */
const removedExitCode = 78;
const maxChangeMs = 60_000;

/** Real nodes that join and leave, each with a data directory of its own. */
export class MovingCluster {
  readonly processes: ProcessCluster;
  readonly clerk: Clerk;
  #nextId: number;

  constructor(processes: ProcessCluster, clerk: Clerk) {
    this.processes = processes;
    this.clerk = clerk;
    this.#nextId = processes.nodes.length;
  }

  /** The ids of the voters, once no change is under way. */
  async voters(): Promise<number[]> {
    return eventually(
      "the members are settled",
      async () => {
        const { members, oldVoters, leader } = await this.clerk.members.list();
        const isSettled = oldVoters.length === 0 && members.every(({ role }) => role === "voter");
        return leader !== undefined && isSettled ? members.map(({ id }) => id) : undefined;
      },
      maxChangeMs,
    );
  }

  /** A new node joins and votes. Returns its id. */
  async add(): Promise<number> {
    const id = await this.#join([]);
    await this.#mustVote(id);
    return id;
  }

  /** A new node takes the place of the node `old`, which stops by itself. */
  async replace(old: number): Promise<number> {
    const id = await this.#join(["--replace", `${old}`]);
    await this.#mustVote(id);
    await this.#mustStop(old);
    return id;
  }

  async remove(id: number): Promise<void> {
    await this.clerk.members.remove(id);
    await this.#mustStop(id);
  }

  async #join(extra: readonly string[]): Promise<number> {
    const { members } = await this.clerk.members.list();
    const seeds = members.flatMap(({ addresses }) => addresses).map(addressOf);
    const id = this.#nextId++;
    await this.processes.join(id, extra, seeds);
    return id;
  }

  async #mustVote(id: number): Promise<void> {
    const ids = await eventually(
      `node ${id} votes`,
      async () => {
        this.#checkRunning(this.processes.processes.get(id)!);
        const voters = await this.voters();
        return voters.includes(id) ? voters : undefined;
      },
      maxChangeMs,
    );
    if (!ids.includes(id)) throw new Error(`node ${id} does not vote`);
  }

  async #mustStop(id: number): Promise<void> {
    const node = this.processes.processes.get(id)!;
    const { code } = await node.exited;
    if (code !== removedExitCode) throw new Error(`node ${id} ended with ${code}: ${node.output}`);
    this.processes.processes.delete(id);
  }

  #checkRunning({ id, child, output }: NodeProcess): void {
    if (child.exitCode === null) return;
    throw new Error(`node ${id} ended with ${child.exitCode}: ${output}`);
  }
}

function addressOf(text: string): { host: string; port: number } {
  const [host = "", port = ""] = text.split(":");
  return { host, port: Number(port) };
}

/** Clients that append marks to keys of their own, one after the other. */
export class Appenders {
  /** When each append was acknowledged, in ms. */
  readonly acknowledgedAt: number[] = [];
  readonly #clerk: Clerk;
  readonly #pauseMs: number;
  readonly #writing: Promise<string[]>[];
  #isOver = false;

  /** @param pauseMs between two appends of a client. */
  constructor(clerk: Clerk, count: number, pauseMs = 0) {
    this.#clerk = clerk;
    this.#pauseMs = pauseMs;
    this.#writing = Array.from({ length: count }, (_, writer) => this.#write(writer));
  }

  /** The longest time between two acknowledgements since `from`, in ms. */
  longestPause(from: number): number {
    let before = from;
    let longest = 0;
    for (const at of this.acknowledgedAt) {
      if (at < from) continue;
      longest = Math.max(longest, at - before);
      before = at;
    }
    return longest;
  }

  /** @throws Error unless each acknowledged append is there once. */
  async finish(): Promise<void> {
    this.#isOver = true;
    for (const [writer, marks] of (await Promise.all(this.#writing)).entries()) {
      const found = await this.#clerk.getString(`appended ${writer}`);
      if (found !== marks.join(""))
        throw new Error(`writer ${writer}: ${marks.length} appends, found ${found}`);
    }
  }

  async #write(writer: number): Promise<string[]> {
    const marks: string[] = [];
    while (!this.#isOver) {
      const mark = `${marks.length};`;
      await this.#clerk.append(`appended ${writer}`, mark);
      marks.push(mark);
      this.acknowledgedAt.push(performance.now());
      if (this.#pauseMs > 0) await sleep(this.#pauseMs);
    }
    return marks;
  }
}
