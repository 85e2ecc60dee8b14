import { silentLogger, type Logger } from "../../lib/logger.js";
import { askForTerm } from "../core/index.js";
import type {
  AppendEntries,
  AppendEntriesReply,
  InstallSnapshot,
  InstallSnapshotReply,
  RequestVote,
  RequestVoteReply,
  TimeoutNow,
  TimeoutNowReply,
} from "../core/types.js";
import type { RaftPeer } from "../raftPeer.js";
import { Complaints } from "../transport/complaints.js";
import type { CppPolicy } from "./cppPolicy.js";
import type { PeerKind } from "./peerKind.js";

export interface MaybeCppPeerOptions {
  /** The id of the node, for logs. */
  readonly id: number;
  /** The policy of the core that calls this peer. */
  readonly policy: CppPolicy;
  /** Whether a C++ node can apply this command; one that it can't apply ends its process. */
  readonly cppNodeApplies: (command: Uint8Array) => boolean;
  readonly log?: Logger;
}

/** A request that can't succeed fails only after this time, so that the next one does not follow at once. */
const hopelessMs = 5_000;
const maxProbeAttempts = 3;

/** A peer that tells when its connection was lost or refused, and not closed by this side. */
export interface LosablePeer extends RaftPeer {
  onLost: () => void;
  connectNow(): void;
  probe(from: number): Promise<string>;
}

/**
 * A node that may be a C++ node. The process of a C++ node ends on much that it does not know, so this
 * class sends it only what it can take:
 *
 * - Nothing until the node is ready: see `PeerKind`.
 * - No pre-vote, which the node would take for a vote in the next term. A vote in term 0 asks for its
 *   term instead; no node grants it, and it changes nothing.
 * - No TimeoutNow: leadership is not handed over to a C++ node.
 * - No snapshot: a C++ node can't load it.
 * - No commit index beyond the entries of the request: the node would commit whatever it has there.
 * - No command that is not a boost text archive.
 *
 * `CppPolicy` decides when entries are sent, and how many.
 */
export class MaybeCppPeer implements RaftPeer {
  readonly #peer: LosablePeer;
  readonly #options: MaybeCppPeerOptions;
  readonly #kind: PeerKind;
  readonly #complaints: Complaints;
  readonly #timers = new Set<NodeJS.Timeout>();
  #probe: Promise<string> | null = null;

  /** @param kind the credentials of the channel that `peer` calls through. */
  constructor(peer: LosablePeer, kind: PeerKind, options: MaybeCppPeerOptions) {
    this.#peer = peer;
    this.#options = options;
    this.#kind = kind;
    const { id, log = silentLogger } = options;
    this.#complaints = new Complaints((fields, text) => log.error(fields, text));
    kind.onFound = (found) => {
      const what = found === "cpp" ? "a C++ node, and ready" : "a TypeScript node";
      log.info({ peer: id }, `peer is ${what}`);
    };
    peer.onLost = () => kind.lost();
  }

  set onDown(onDown: () => void) {
    this.#peer.onDown = onDown;
  }

  get maxCommandBytes(): number | undefined {
    return this.#peer.maxCommandBytes;
  }

  AppendEntries(
    request: AppendEntries,
    done: (reply: AppendEntriesReply | null) => void,
    inflightBytes?: number,
  ): void {
    if (this.#kind.name === "unknown") this.#failLater(0, done);
    else if (this.#kind.name === "typescript")
      this.#peer.AppendEntries(request, done, inflightBytes);
    else if (request.entries.every(({ command }) => this.#options.cppNodeApplies(command))) {
      const neverLead = (reply: AppendEntriesReply | null): void =>
        done(reply && { ...reply, avoidLeadership: true });
      this.#peer.AppendEntries(withProvenCommit(request), neverLead, inflightBytes);
    } else {
      this.#complain("it can't apply entries that were written before commandCodec=boost was set");
      this.#failLater(hopelessMs, done);
    }
  }

  RequestVote(request: RequestVote, done: (reply: RequestVoteReply | null) => void): void {
    if (this.#kind.name === "unknown") this.#failLater(0, done);
    else if (this.#kind.name === "typescript" || !request.preVote)
      this.#peer.RequestVote(request, done);
    else
      this.#peer.RequestVote(askForTerm(request.from), (reply) => {
        const { policy } = this.#options;
        done(reply && { ...reply, voteGranted: policy.isWilling(reply.term, request) });
      });
  }

  InstallSnapshot(
    request: InstallSnapshot,
    done: (reply: InstallSnapshotReply | null) => void,
    inflightBytes?: number,
  ): void {
    if (this.#kind.name === "unknown") this.#failLater(0, done);
    else if (this.#kind.name === "typescript")
      this.#peer.InstallSnapshot(request, done, inflightBytes);
    else {
      this.#complain("it needs entries that only a snapshot still holds");
      this.#failLater(hopelessMs, done);
    }
  }

  TimeoutNow(request: TimeoutNow, done: (reply: TimeoutNowReply | null) => void): void {
    if (this.#kind.name === "typescript") this.#peer.TimeoutNow(request, done);
    else this.#failLater(0, done);
  }

  async probe(from: number): Promise<string> {
    if (this.#kind.name === "typescript") return this.#peer.probe(from);
    this.#probe ??= this.#probeCppNode(from).finally(() => (this.#probe = null));
    return this.#probe;
  }

  /** A C++ node drops some requests, and the wait for one would hold up heartbeats. So this uses several short calls. */
  async #probeCppNode(from: number): Promise<string> {
    for (let attempt = 0; attempt < maxProbeAttempts; attempt++) {
      if (this.#kind.name !== "cpp")
        return "not connected: the node is down, unreachable or starting";
      const reply = await new Promise((resolve) =>
        this.#peer.RequestVote(askForTerm(from), resolve),
      );
      if (reply !== null) return "";
    }
    return "the C++ node does not respond";
  }

  /** A Raft request of revision 1 came from this node. */
  heardCppRequest(): void {
    this.#kind.heardCppRequest();
  }

  connectNow(): void {
    this.#peer.connectNow();
  }

  close(): void {
    for (const timer of this.#timers) clearTimeout(timer);
    this.#timers.clear();
    this.#peer.close();
  }

  #failLater(ms: number, done: (reply: null) => void): void {
    const timer = setTimeout(() => {
      this.#timers.delete(timer);
      done(null);
    }, ms);
    timer.unref();
    this.#timers.add(timer);
  }

  #complain(trouble: string): void {
    const text = `this C++ node can't be brought up to date: ${trouble}`;
    this.#complaints.add({ peer: this.#options.id }, text);
  }
}

/** The request with a commit index that is not beyond its last entry. */
export function withProvenCommit(request: AppendEntries): AppendEntries {
  const lastIndex = request.prevLogIndex + request.entries.length;
  return request.leaderCommit <= lastIndex ? request : { ...request, leaderCommit: lastIndex };
}
