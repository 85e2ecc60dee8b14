/**
 * A cluster of Raft cores whose messages are dropped, delayed and reordered. Nodes lose their disks one at a time: the
 * next loss occurs only after the previous node is a voter again.
 */
import {
  RaftCore,
  type AppendEntries,
  type HardState,
  type OutgoingRequest,
  type Ready,
  type Reply,
  type RequestVote,
  type TimeoutNow,
} from "../../../raft/core/index.js";
import { Prng } from "../../support/prng.js";
import { clusterOf } from "./harness.js";

const steps = 4_000;

interface Node {
  core: RaftCore;
  /** Incarnation number, used to drop messages addressed to an earlier process. */
  life: number;
  waiting: Map<number, (reply: Reply) => void>;
}

export class ForgetfulCluster {
  forgotten = 0;
  admitted = 0;
  readonly #prng: Prng;
  readonly #joins: boolean;
  readonly #size: number;
  readonly #maxAppendEntries: number;
  readonly #nodes: Node[] = [];
  #messages: (() => void)[] = [];
  #now = 0;
  #tokens = 0;
  readonly #leaders = new Map<number, number>();
  readonly #committed: number[] = [];
  #wasJoining = -1;
  /** The commit index when that node lost its disk. Its acknowledgements may have contributed to it. */
  #mustRecall = 0;
  #wrong: string | null = null;

  /** @param joins if false, a wiped node skips the joining protocol and votes immediately. */
  constructor(seed: number, joins: boolean) {
    this.#prng = new Prng(seed);
    this.#joins = joins;
    this.#size = this.#prng.pick([3, 3, 5]);
    this.#maxAppendEntries = this.#prng.pick([1, 4]);
    for (let id = 0; id < this.#size; id++) this.#nodes.push(this.#born(id, 0, false));
  }

  /** Runs the simulation and returns the violated invariant, or null. */
  run(): string | null {
    for (let step = 0; step < steps && this.#wrong === null; step++) this.#step();
    return this.#wrong;
  }

  #step(): void {
    const prng = this.#prng;
    const draw = prng.float();
    if (draw < 0.75 && this.#messages.length > 0) this.#deliver();
    else if (draw < 0.9) {
      this.#now += prng.int(1, 20);
      const id = prng.int(0, this.#size - 1);
      this.#nodes[id]!.core.tick(this.#now);
      this.#drain(id);
    } else if (draw < 0.985) {
      const id = prng.int(0, this.#size - 1);
      this.#nodes[id]!.core.propose([new Uint8Array(1)]);
      this.#drain(id);
    } else this.#forget(this.#chosen());
  }

  /** Picks the node to wipe, favoring the leader since only it knows the latest commit index. */
  #chosen(): number {
    const leader = this.#nodes.findIndex(({ core }) => core.role === "leader");
    return leader !== -1 && this.#prng.chance(0.5) ? leader : this.#prng.int(0, this.#size - 1);
  }

  #deliver(): void {
    const prng = this.#prng;
    const messages = this.#messages;
    // Mostly in order, with a few that are very late.
    const at = prng.chance(0.7) ? 0 : prng.int(0, messages.length - 1);
    const [message] = messages.splice(at, 1);
    if (!prng.chance(0.03)) message!();
    if (messages.length > 2_000) messages.splice(0, 1_000);
  }

  #born(id: number, life: number, joins: boolean): Node {
    const hardState: HardState = { term: 0, votedFor: -1 };
    const core = new RaftCore(
      id,
      {
        heartbeatMs: 25,
        minElectionTimeoutMs: 100,
        maxElectionTimeoutMs: 200,
        maxAppendEntries: this.#maxAppendEntries,
        maxAppendBytes: 1_000,
        maxInflightAppends: 4,
        maxInflightBytes: 1_000,
        maxUncommittedBytes: 10_000,
        readMode: "readIndex",
        maxLeaseClockDriftPpm: 0,
        noop: new Uint8Array(0),
        random: this.#prng.float,
      },
      {
        configuration: clusterOf(this.#size),
        hardState: joins ? { ...hardState, joining: true } : hardState,
        snapshot: { index: 0, term: 0 },
        entries: [],
      },
      this.#now,
    );
    return { core, life, waiting: new Map() };
  }

  #forget(id: number): void {
    if (this.#committed.length < 3 || this.#isMending()) return;
    this.forgotten++;
    this.#wasJoining = id;
    this.#mustRecall = this.#committed.length;
    this.#nodes[id] = this.#born(id, this.#nodes[id]!.life + 1, this.#joins);
  }

  /** True until the last wiped node is a voter again and has all committed entries. */
  #isMending(): boolean {
    if (this.#wasJoining === -1) return false;
    const { core } = this.#nodes[this.#wasJoining]!;
    if (core.isJoining || core.log.lastIndex < this.#committed.length) return true;
    this.#wasJoining = -1;
    this.admitted++;
    return false;
  }

  #drain(id: number): void {
    const { core } = this.#nodes[id]!;
    for (let ready = core.ready(); ready !== null; ready = core.ready()) this.#carryOut(id, ready);
    this.#check(id);
  }

  #carryOut(id: number, ready: Ready): void {
    const node = this.#nodes[id]!;
    if (ready.saveId !== 0) node.core.persisted(ready.saveId);
    for (const out of [...ready.requests, ...ready.requestsAfterPersist]) this.#send(id, out);
    for (const { replyTo, reply } of [...ready.replies, ...ready.repliesAfterPersist]) {
      node.waiting.get(replyTo)?.(reply);
      node.waiting.delete(replyTo);
    }
  }

  #send(from: number, out: OutgoingRequest): void {
    const { life } = this.#nodes[from]!;
    this.#messages.push(() =>
      this.#serve(out.to, out.request, (reply) => {
        this.#messages.push(() => {
          const node = this.#nodes[from]!;
          if (node.life !== life) return;
          node.core.tick(this.#now);
          this.#told(node.core, out, reply);
          this.#drain(from);
        });
      }),
    );
  }

  #serve(
    to: number,
    request: AppendEntries | RequestVote | TimeoutNow,
    respond: (reply: Reply) => void,
  ): void {
    const { core, waiting } = this.#nodes[to]!;
    const token = ++this.#tokens;
    waiting.set(token, respond);
    core.tick(this.#now);
    if (request.type === "AppendEntries") core.appendEntries(request, token);
    else if (request.type === "RequestVote") core.requestVote(request, token);
    else core.timeoutNow(request, token);
    this.#drain(to);
  }

  #told(core: RaftCore, out: OutgoingRequest, reply: Reply): void {
    if ("context" in out) {
      if (reply.type === "AppendEntriesReply") {
        core.appendEntriesReplied(out.to, out.context, reply);
      }
    } else if (out.request.type === "RequestVote" && reply.type === "RequestVoteReply") {
      core.requestVoteReplied(out.to, out.request, reply);
    }
  }

  #check(id: number): void {
    const { core } = this.#nodes[id]!;
    if (id === this.#wasJoining && this.#joins && !core.isJoining) this.#mustHaveRecalled(core);
    if (core.role === "leader") {
      const known = this.#leaders.get(core.term) ?? id;
      if (known !== id)
        this.#wrong ??= `nodes ${known} and ${id} are both leader in term ${core.term}`;
      this.#leaders.set(core.term, id);
    }
    for (let index = 1; index <= core.log.commitIndex; index++) {
      const term = core.log.term(index);
      const known = this.#committed[index - 1] ?? term;
      if (known !== term) this.#wrong ??= `entry ${index} committed in ${known} and ${term}`;
      this.#committed[index - 1] = term;
    }
  }

  /** Checks that a readmitted voter has all committed entries, so that it cannot elect a leader that lacks them. */
  #mustHaveRecalled({ id, log }: RaftCore): void {
    for (let index = 1; index <= this.#mustRecall; index++)
      if (log.term(index) !== this.#committed[index - 1])
        this.#wrong ??= `node ${id} is a voter again but lacks committed entry ${index}`;
  }
}
