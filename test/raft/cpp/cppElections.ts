import {
  createTermQuery,
  type AppendEntries,
  type AppendEntriesReply,
  type HardState,
  type RequestVote,
  type RequestVoteReply,
} from "../../../raft/core/index.js";
import { CppPolicy } from "../../../raft/cpp/cppPolicy.js";
import { appendFromCppLeader } from "../../../raft/cpp/cppRaftService.js";
import {
  appendEntries,
  heartbeatMs,
  createLog,
  TestNode,
  type OutgoingAppend,
} from "../core/harness.js";
import { CppNode } from "./cppNode.js";

/** Returns the reply that `node` sends to a C++ leader. */
export function replyToCppLeader(node: TestNode, request: AppendEntries): AppendEntriesReply {
  const { admissionNonce } = node.core;
  const replies: AppendEntriesReply[] = [];
  const raft: Parameters<typeof appendFromCppLeader>[0] = {
    admissionNonce,
    appendEntries: (sent, done) => done(node.append(sent)),
  };
  appendFromCppLeader(raft, request, (reply) => replies.push(reply));
  return replies[0]!;
}

const stepMs = 5;

/** Node 0 is a TypeScript node, and the other two are C++ nodes. `run` completes or drops each call at once. */
export class ElectionCluster {
  readonly node: TestNode;
  readonly #policy = new CppPolicy();
  /** The AppendEntries request in flight to each C++ node. */
  readonly #inFlight = new Map<number, OutgoingAppend>();
  readonly cppNodes: readonly CppNode[];
  /** Broken links: "1>0" drops calls from node 1 to node 0. */
  readonly cut = new Set<string>();
  /** Paused nodes. */
  readonly paused = new Set<number>();

  /** @param terms the entry terms of each node's log. */
  constructor(terms: readonly (readonly number[])[], random: () => number, hardState?: HardState) {
    const [own, ...others] = terms;
    this.node = new TestNode({
      peerPolicy: this.#policy,
      entries: createLog(own!),
      random,
      ...(hardState && { hardState }),
    });
    this.cppNodes = others.map((log, i) => new CppNode(i + 1, log, random));
    for (const cppNode of this.cppNodes) cppNode.received(cppNode.term, this.node.now);
  }

  /** IDs of the nodes that consider themselves leader. */
  get leaders(): number[] {
    const all = this.cppNodes.filter(({ role }) => role === "leader").map(({ id }) => id);
    if (this.node.core.role === "leader") all.unshift(0);
    return all.filter((id) => !this.paused.has(id));
  }

  run(ms: number, until: () => boolean = () => false): boolean {
    for (const end = this.node.now + ms; this.node.now < end;) {
      if (until()) return true;
      this.node.elapse(stepMs);
      for (const cppNode of this.cppNodes) if (!this.paused.has(cppNode.id)) this.#act(cppNode);
      while (this.send()) for (const { id } of this.cppNodes) this.deliver(id);
    }
    return until();
  }

  /** Sends the requests of node 0. Returns whether there were any. AppendEntries stay in flight until `deliver`. */
  send(): boolean {
    const { requests } = this.node.settle();
    for (const out of requests) {
      if ("context" in out) {
        if (this.#inFlight.has(out.to)) throw new Error(`two requests are in flight to ${out.to}`);
        this.#inFlight.set(out.to, out);
      } else if (out.request.type === "RequestVote") this.#sendRequest(out.to, out.request);
    }
    return requests.length > 0;
  }

  /** Completes the request in flight to node `to`. Returns false if there is none. */
  deliver(to: number, fate: "deliver" | "lose request" | "lose reply" = "deliver"): boolean {
    const sent = this.#inFlight.get(to);
    if (sent === undefined) return false;
    this.#inFlight.delete(to);
    const cppNode = this.cppNodes[to - 1]!;
    const arrives = fate !== "lose request" && this.#reaches(0, to);
    if (arrives) cppNode.received(sent.request.term, this.node.now);
    const reply = arrives ? cppNode.append(sent.request) : null;
    if (reply === null || fate === "lose reply")
      this.node.core.appendEntriesFailed(to, sent.context);
    else this.node.core.appendEntriesReplied(to, sent.context, reply);
    return true;
  }

  #reaches(from: number, to: number): boolean {
    return !this.cut.has(`${from}>${to}`) && !this.paused.has(to) && !this.paused.has(from);
  }

  #act(cppNode: CppNode): void {
    const { now } = this.node;
    if (cppNode.isDue(now)) this.#campaign(cppNode);
    if (cppNode.role !== "leader" || now % heartbeatMs !== 0) return;
    for (const other of this.cppNodes)
      if (other !== cppNode && this.#reaches(cppNode.id, other.id))
        other.received(cppNode.term, now);
    if (this.#reaches(cppNode.id, 0)) this.#replicate(cppNode, cppNode.lastIndex);
  }

  /** Sends all entries after `prevIndex`, until node 0 has them. */
  #replicate(leader: CppNode, prevIndex: number): void {
    const { term, id } = leader;
    const terms = leader.entries.map((entry) => entry.term);
    const after = [prevIndex, prevIndex === 0 ? 0 : terms[prevIndex - 1]!] as const;
    const request = appendEntries({ term, from: id, after, terms: terms.slice(prevIndex) });
    const reply = replyToCppLeader(this.node, request);
    if (reply.term > term) leader.meet(reply.term);
    else if (!reply.success) this.#replicate(leader, reply.updateNextIndex - 1);
  }

  #campaign(candidate: CppNode): void {
    const { now } = this.node;
    const request = candidate.campaign(now);
    let votes = 1;
    const count = ({ term, voteGranted }: RequestVoteReply): void => {
      if (term > candidate.term) candidate.meet(term);
      else if (voteGranted) votes++;
    };
    for (const other of this.cppNodes)
      if (other !== candidate && this.#reaches(candidate.id, other.id))
        count(other.vote(request, now));
    if (this.#reaches(candidate.id, 0)) count(this.node.vote(request));
    if (candidate.role === "candidate" && votes >= 2) candidate.role = "leader";
  }

  /** Like `MaybeCppPeer`, replaces a pre-vote with a term query. */
  #sendRequest(to: number, request: RequestVote): void {
    if (!this.#reaches(0, to)) return;
    const requested = request.preVote ? createTermQuery(0) : request;
    const reply = { ...this.cppNodes[to - 1]!.vote(requested, this.node.now) };
    if (request.preVote) reply.voteGranted = this.#policy.wouldGrantPreVote(reply.term, request);
    this.node.core.requestVoteReplied(to, request, reply);
  }
}
