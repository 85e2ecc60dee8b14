import {
  Configuration,
  RaftCore,
  type AppendContext,
  type AppendEntries,
  type AppendEntriesReply,
  type CoreOptions,
  type CoreStart,
  type LogEntry,
  type OutgoingRequest,
  type Ready,
  type Reply,
  type RequestVote,
  type RequestVoteReply,
} from "../../../raft/core/index.js";
import { bytes } from "../../support/bytes.js";

/* Drives a single Raft core: tests feed it input and inspect its output. Node 0 is the node under test by default. */

export const heartbeatMs = 25;
export const minElectionTimeoutMs = 300;
export const maxElectionTimeoutMs = 500;

export const coreOptions: CoreOptions = {
  heartbeatMs,
  minElectionTimeoutMs,
  maxElectionTimeoutMs,
  maxAppendEntries: 1000,
  maxAppendBytes: 1_000_000,
  maxInflightAppends: 64,
  maxInflightBytes: 1_000_000,
  maxUncommittedBytes: 1_000_000,
  readMode: "readIndex",
  maxLeaseClockDriftPpm: 0,
  noop: new Uint8Array(0),
  random: () => 0,
};

export interface Setup extends Partial<CoreOptions>, Partial<CoreStart> {
  readonly id?: number;
  /** Defaults to 3 nodes with IDs 0 to 2. Ignored if `configuration` is set. */
  readonly clusterSize?: number;
}

export interface OutgoingAppend {
  readonly to: number;
  readonly request: AppendEntries;
  readonly context: AppendContext;
}

export class TestNode {
  readonly core: RaftCore;
  now = 1000;
  #handedOut = 0;
  #durable = 0;
  #tokens = 0;

  constructor(setup: Setup = {}) {
    const {
      id = 0,
      clusterSize = 3,
      configuration,
      hardState,
      snapshot,
      evicted,
      entries,
      commitHint,
      ...options
    } = setup;
    this.core = new RaftCore(
      id,
      { ...coreOptions, ...options },
      {
        configuration: configuration ?? createConfiguration(clusterSize),
        hardState: hardState ?? { term: entries?.at(-1)?.term ?? 0, votedFor: -1 },
        snapshot: snapshot ?? { index: 0, term: 0 },
        evicted,
        entries: entries ?? [],
        commitHint,
      },
      this.now,
    );
  }

  elapse(ms: number): void {
    this.now += ms;
    this.core.tick(this.now);
  }

  /** Returns the next `Ready`. Its save stays pending until `persist` is called. */
  ready(): Ready {
    const ready = this.core.ready() ?? nothing;
    if (ready.saveId !== 0) this.#handedOut = ready.saveId;
    return ready;
  }

  /** Completes all pending saves. */
  persist(): void {
    if (this.#handedOut === this.#durable) return;
    this.#durable = this.#handedOut;
    this.core.persisted(this.#handedOut);
  }

  /** Drains all output, completing saves immediately. Includes the messages that were waiting for a save. */
  settle(): Ready {
    let all = nothing;
    for (let ready = this.ready(); ready !== nothing; ready = this.ready()) {
      this.persist();
      all = merge(all, ready);
    }
    return all;
  }

  /** Drains the outgoing AppendEntries requests. */
  appends(): OutgoingAppend[] {
    return getAppends(this.settle());
  }

  /** Delivers a request, completes any save, and returns the reply. */
  append(request: AppendEntries): AppendEntriesReply {
    this.core.appendEntries(request, ++this.#tokens);
    return this.#replyTo(this.#tokens) as AppendEntriesReply;
  }

  vote(request: RequestVote): RequestVoteReply {
    this.core.requestVote(request, ++this.#tokens);
    return this.#replyTo(this.#tokens) as RequestVoteReply;
  }

  /** Delivers a follower's success reply to `sent`. */
  acknowledge(sent: OutgoingAppend): void {
    this.core.appendEntriesReplied(sent.to, sent.context, success(this.core.term));
  }

  /** Wins an election with the votes of the lowest-numbered nodes and persists the no-op. */
  elect(): this {
    this.campaign();
    for (const { to, request } of getVoteRequests(this.settle())) {
      if (this.core.role === "candidate")
        this.core.requestVoteReplied(to, request, granted(request));
    }
    if (this.core.role !== "leader") throw new Error("not elected");
    return this;
  }

  /** Wins the pre-vote. The RequestVote messages are held until `settle`. */
  campaign(): void {
    this.elapse(Math.max(0, this.core.nextDeadline - this.now));
    for (const { to, request } of getVoteRequests(this.settle())) {
      if (this.core.role === "pre-candidate")
        this.core.requestVoteReplied(to, request, granted(request));
    }
  }

  /** Wins an election and replicates the whole log to all followers. */
  electAndSync(): this {
    this.elect();
    this.sync();
    return this;
  }

  /** Acknowledges requests until the leader has nothing left to send. */
  sync(followers?: readonly number[]): void {
    for (let rounds = 0; rounds < 100; rounds++) {
      const sent = this.appends().filter(({ to }) => followers?.includes(to) ?? true);
      if (sent.length === 0) return;
      for (const append of sent) this.acknowledge(append);
    }
    throw new Error("the leader does not stop sending");
  }

  propose(...commands: string[]): number {
    const result = this.core.propose(commands.map(bytes));
    if (result.outcome !== "accepted") throw new Error(`proposal: ${result.outcome}`);
    return result.lastIndex;
  }

  /** The term of each log entry, in index order. */
  get terms(): number[] {
    const { firstIndex, lastIndex } = this.core.log;
    return Array.from({ length: lastIndex - firstIndex + 1 }, (_, at) =>
      this.core.log.term(firstIndex + at),
    );
  }

  #replyTo(token: number): Reply {
    const out = this.settle().replies.find(({ replyTo }) => replyTo === token);
    if (out === undefined) throw new Error("no reply");
    return out.reply;
  }
}

const nothing: Ready = {
  saveId: 0,
  hardState: null,
  snapshot: null,
  entries: [],
  requests: [],
  replies: [],
  snapshots: [],
  fetches: [],
  requestsAfterPersist: [],
  repliesAfterPersist: [],
  commitIndex: 0,
  reads: [],
  readsLost: false,
  softState: null,
};

function merge(a: Ready, b: Ready): Ready {
  return {
    saveId: Math.max(a.saveId, b.saveId),
    hardState: b.hardState ?? a.hardState,
    snapshot: b.snapshot ?? a.snapshot,
    entries: [...a.entries, ...b.entries],
    requests: [...a.requests, ...b.requests, ...b.requestsAfterPersist],
    replies: [...a.replies, ...b.replies, ...b.repliesAfterPersist],
    snapshots: [...a.snapshots, ...b.snapshots],
    fetches: [...a.fetches, ...b.fetches],
    requestsAfterPersist: [],
    repliesAfterPersist: [],
    commitIndex: b.commitIndex,
    reads: [...a.reads, ...b.reads],
    readsLost: a.readsLost || b.readsLost,
    softState: b.softState ?? a.softState,
  };
}

/** A cluster of one node, after its election timeout. */
export function singleNode(): TestNode {
  const node = new TestNode({ clusterSize: 1 });
  node.elapse(0);
  node.settle();
  return node;
}

export function getAppends({ requests }: Pick<Ready, "requests">): OutgoingAppend[] {
  return requests.filter((out) => "context" in out);
}

export function getVoteRequests({
  requests,
}: {
  readonly requests: readonly OutgoingRequest[];
}): { readonly to: number; readonly request: RequestVote }[] {
  return requests.flatMap(({ to, request }) =>
    request.type === "RequestVote" ? [{ to, request }] : [],
  );
}

/** Creates a configuration with IDs 0 to `size` - 1. */
export function createConfiguration(size: number): Configuration {
  return Configuration.of(Array.from({ length: size }).keys());
}

// --- messages

/** Passes a request to the core, which tags its reply with `token`. */
export function deliverRequest(
  core: RaftCore,
  request: OutgoingRequest["request"],
  token: number,
): void {
  if (request.type === "AppendEntries") core.appendEntries(request, token);
  else if (request.type === "RequestVote") core.requestVote(request, token);
  else core.timeoutNow(request, token);
}

/** Delivers the reply to one of the core's requests; `reply` is null if the call failed. */
export function deliverReply(core: RaftCore, out: OutgoingRequest, reply: Reply | null): void {
  if ("context" in out) {
    if (reply === null) core.appendEntriesFailed(out.to, out.context);
    else if (reply.type === "AppendEntriesReply")
      core.appendEntriesReplied(out.to, out.context, reply);
  } else if (out.request.type === "RequestVote" && reply?.type === "RequestVoteReply") {
    core.requestVoteReplied(out.to, out.request, reply);
  }
}

/** Creates entries with the given terms, starting at index `first`. */
export function createLog(terms: readonly number[], first = 1): LogEntry[] {
  return terms.map((term, at) => {
    const index = first + at;
    return { index, term, command: bytes(`${index}/${term}`) };
  });
}

export interface AppendFields {
  readonly term: number;
  readonly from?: number;
  /** prevLogIndex and prevLogTerm. */
  readonly after?: readonly [index: number, term: number];
  /** Terms of the entries. */
  readonly terms?: readonly number[];
  readonly commit?: number;
}

export function appendEntries(fields: AppendFields): AppendEntries {
  const { term, from = 1, after = [0, 0], terms = [], commit = 0 } = fields;
  return {
    type: "AppendEntries",
    term,
    from,
    prevLogIndex: after[0],
    prevLogTerm: after[1],
    entries: createLog(terms, after[0] + 1),
    leaderCommit: commit,
  };
}

export function requestVote(
  term: number,
  from: number,
  last: readonly [index: number, term: number] = [0, 0],
  kind: { readonly preVote?: boolean; readonly leadershipTransfer?: boolean } = {},
): RequestVote {
  return {
    type: "RequestVote",
    term,
    from,
    lastLogIndex: last[0],
    lastLogTerm: last[1],
    preVote: kind.preVote ?? false,
    leadershipTransfer: kind.leadershipTransfer ?? false,
  };
}

export function granted(request: RequestVote): RequestVoteReply {
  const term = request.preVote ? request.term - 1 : request.term;
  return { type: "RequestVoteReply", term, voteGranted: true, voteState: 3 };
}

export function rejected(term: number): RequestVoteReply {
  return { type: "RequestVoteReply", term, voteGranted: false, voteState: 1 };
}

export function success(term: number): AppendEntriesReply {
  return { type: "AppendEntriesReply", term, success: true, updateNextIndex: 0 };
}

export function mismatch(term: number, updateNextIndex: number): AppendEntriesReply {
  return { type: "AppendEntriesReply", term, success: false, updateNextIndex };
}
