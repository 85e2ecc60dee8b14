import type { Member, Members } from "../../../../raft/core/index.js";
import { bytes } from "../../../support/bytes.js";
import { entriesText, formatPosition } from "./format.js";
import { ScriptCluster } from "./scriptCluster.js";

type Command = (args: readonly string[]) => readonly string[];

/** Executes script commands. The syntax is described in README.md. */
export class Interpreter {
  #cluster: ScriptCluster | null = null;

  run(line: string): readonly string[] {
    const [name = "", ...args] = line.split(" ");
    const command = this.#commands[name];
    if (command === undefined) throw new Error(`no such command: ${name}`);
    return command(args);
  }

  readonly #commands: Readonly<Record<string, Command>> = {
    nodes: (args) => this.#nodes(args),
    elapse: ([who = "", ms = ""]) => {
      for (const id of this.#ids(who)) this.#node(id).elapse(integer(ms));
      return [];
    },
    timeout: ([who = ""]) => {
      const node = this.#node(integer(who));
      node.elapse(Math.max(0, node.core.nextDeadline - node.now));
      return [`${who} is ${node.core.role}, term ${node.core.term}`];
    },
    elect: (args) => this.#elect(args),
    propose: ([who = "", ...commands]) => {
      const result = this.#node(integer(who)).core.propose(commands.map(bytes));
      return [result.outcome === "accepted" ? `accepted to ${result.lastIndex}` : result.outcome];
    },
    read: ([who = ""]) => {
      const round = this.#node(integer(who)).core.requestRead();
      return [round === 0 ? "not the leader" : `joins round ${round}`];
    },
    leaseread: ([who = "", later = "0"]) => this.#leaseRead(integer(who), integer(later)),
    transfer: ([who = "", to = ""]) => {
      const started = this.#node(integer(who)).core.transferLeadership(integer(to));
      return [started ? "started" : "rejected"];
    },
    members: ([who = "", ...members]) => {
      const { core } = this.#node(integer(who));
      const now = core.log.configurations.newest.value.record;
      const result = core.changeMembers(membersOf(members, now));
      return [typeof result === "number" ? `entry ${result}` : result.message];
    },
    peerdown: ([who = "", peer = ""]) => {
      this.#node(integer(who)).core.peerDown(integer(peer));
      return [];
    },
    ready: ([who = ""]) => this.#node(integer(who)).ready(),
    persist: ([who = "", count = "1"]) =>
      Array.from({ length: integer(count) }, () => this.#node(integer(who)).persist()).flat(),
    deliver: ([way = "", count = "1000"]) =>
      this.#take(way, count).map((message) => this.#context.deliver(message)),
    drop: ([way = "", count = "1000"]) =>
      this.#take(way, count).map((message) => this.#context.drop(message)),
    stabilize: (args) =>
      this.#context.stabilize(args.length === 0 ? this.#ids("all") : args.map(integer)),
    compact: ([who = "", index = ""]) => {
      this.#node(integer(who)).compact(integer(index));
      return [];
    },
    restart: ([who = ""]) => this.#node(integer(who)).restart(),
    losedisk: ([who = ""]) => this.#node(integer(who)).loseDisk(),
    status: ([who = ""]) => this.#status(integer(who)),
    log: ([who = ""]) => this.#log(integer(who)),
    queue: () => this.#context.underWay,
  };

  #nodes([size = "", ...settings]: readonly string[]): string[] {
    const options: Record<string, unknown> = {};
    let spare = 0;
    const logs = new Map<number, number[]>();
    let term = 0;
    for (const setting of settings) {
      const [key = "", value = ""] = setting.split("=");
      if (key === "term") term = integer(value);
      else if (key === "spare") spare = integer(value);
      else if (key.startsWith("log"))
        logs.set(integer(key.slice(3)), value.split(",").map(integer));
      else options[key] = key === "readMode" ? value : integer(value);
    }
    const starts = Array.from({ length: integer(size) + spare }, (_, id) => ({
      term,
      terms: logs.get(id) ?? [],
    }));
    this.#cluster = new ScriptCluster(options, starts, integer(size));
    return [];
  }

  #elect([who = "", ...voters]: readonly string[]): string[] {
    const id = integer(who);
    const others = this.#ids("all").filter((other) => other !== id);
    this.#context.elect(id, voters.length === 0 ? others : voters.map(integer));
    return [`${id} is leader of term ${this.#node(id).core.term}`];
  }

  #leaseRead(id: number, laterMs: number): string[] {
    const { core, now } = this.#node(id);
    const read = core.leaseRead(now);
    if (read === null) return ["no lease"];
    const holds = core.leaseHolds(read, now + laterMs);
    return [`read at ${read.index}: ${holds ? "served" : "lease expired"}`];
  }

  #status(id: number): string[] {
    const { core } = this.#node(id);
    const { log } = core;
    const leader = core.currentLeader === -1 ? "none" : core.currentLeader;
    return [
      `${core.role}, term ${core.term}, leader ${leader}, commit ${log.commitIndex}, durable ${log.durableIndex}`,
      ...core
        .followers()
        .map(
          (peer) => `  ${peer.id}: ${peer.state}, match ${peer.matchIndex}, next ${peer.nextIndex}`,
        ),
    ];
  }

  #log(id: number): string[] {
    const { log } = this.#node(id).core;
    const start = formatPosition({ index: log.firstIndex - 1, term: log.term(log.firstIndex - 1) });
    const entries = log.slice(log.firstIndex, Infinity, Infinity);
    return [entries.length === 0 ? `after ${start}` : `after ${start}: ${entriesText(entries)}`];
  }

  #take(way: string, count: string) {
    const [from = "", to = ""] = way.split("->");
    const taken = this.#context.take(integer(from), integer(to), integer(count));
    if (taken.length === 0) throw new Error("there is no such message");
    return taken;
  }

  get #context(): ScriptCluster {
    if (this.#cluster === null) throw new Error('a script must start with "nodes N"');
    return this.#cluster;
  }

  #node(id: number) {
    return this.#context.node(id);
  }

  #ids(who: string): number[] {
    return who === "all" ? this.#context.nodes.map(({ id }) => id) : [integer(who)];
  }
}

/** Parses members: "3" is a voter, "3+" a learner to be promoted, "3+1" also replaces 1, and "3-" stays a learner. */
function membersOf(texts: readonly string[], now: Members): Members {
  const members = texts.map((text): Member => {
    const [, id = "", kind, replaces = ""] = /^(\d+)([+-]?)(\d*)$/.exec(text) ?? [];
    const member = { id: integer(id), addresses: [] };
    if (kind === "") return { ...member, role: "voter" };
    if (kind === "-") return { ...member, role: "learner" };
    const learner = { ...member, role: "learner", becomesVoter: true } as const;
    return replaces === "" ? learner : { ...learner, replaces: integer(replaces) };
  });
  return { ...now, members };
}

function integer(text: string): number {
  const value = Number(text);
  if (text === "" || !Number.isInteger(value)) throw new Error(`not a number: "${text}"`);
  return value;
}
