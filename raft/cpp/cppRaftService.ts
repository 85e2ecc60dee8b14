import type { Logger } from "../../lib/logger.js";
import { raftRpcDescriptor, raftRpcMethods, type raftRpcProctoc } from "../../proto/index.js";
import { withMethods } from "../../rpc/api/service.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import type { AppendEntries, AppendEntriesReply } from "../core/types.js";
import type { Raft } from "../raft.js";
import { RaftService, type Done } from "../raftService.js";
import { Complaints } from "../transport/complaints.js";
import { newAppendEntriesMethod, toSnapshotResponse } from "../transport/raftMethods.js";
import type { CppNodeAddresses } from "./cppNodeAddresses.js";

/** Sent instead of a reply that a C++ node must not be able to read. */
const unreadableResponse: raftRpcProctoc.InstallSnapshotResponse.$Properties = {};
/** The tag of field 0, which no message can have. */
const unreadableByte = 0x07;

const { InstallSnapshot } = raftRpcMethods;

const installSnapshotMethod: typeof InstallSnapshot = {
  ...InstallSnapshot,
  response: {
    ...InstallSnapshot.response,
    encode(response, writer) {
      if (response === unreadableResponse) writer.uint32(unreadableByte);
      else InstallSnapshot.response.encode(response, writer);
    },
  },
};

/**
 * The raftRpc service in a cluster that may hold C++ nodes. C++ nodes can't authenticate, so protocol v1
 * requests are accepted by their source address: see `CppNodeAddresses`.
 */
export class CppRaftService extends RaftService {
  override readonly descriptor = withMethods(raftRpcDescriptor, [
    newAppendEntriesMethod(),
    installSnapshotMethod,
  ]);
  readonly #addresses: CppNodeAddresses;
  readonly #onRequest: (from: number) => void;
  readonly #complaints: Complaints;

  /** @param onRequest called with the id of the C++ node for each request from one. */
  constructor(
    raft: Raft,
    log: Logger,
    addresses: CppNodeAddresses,
    onRequest: (from: number) => void = () => {},
  ) {
    super(raft, log);
    this.#addresses = addresses;
    this.#onRequest = onRequest;
    this.#complaints = new Complaints((fields, text) => log.error(fields, text));
  }

  protected override isFrom(from: number, origin: CallOrigin): boolean {
    if (super.isFrom(from, origin)) return true;
    if (origin.revision !== 1 || !this.#addresses.isNode(from, origin.peer)) return false;
    this.#onRequest(from);
    return true;
  }

  protected override describeUnauthenticated(from: number, origin: CallOrigin): string {
    if (origin.revision !== 1) return super.describeUnauthenticated(from, origin);
    return this.#addresses.describeMismatch(from, origin.peer);
  }

  protected override appendEntries(
    request: AppendEntries,
    controller: MprpcController,
    done: Done,
  ): void {
    if (controller.revision === 1) appendFromCppLeader(this.raft, request, done);
    else super.appendEntries(request, controller, done);
  }

  /**
   * Snapshots of C++ nodes hold "22" or nothing, so this node can't install them. A C++ leader takes
   * each reply in its own term for a success, even an empty one. So the reply is one that it can't read,
   * and its call fails; a leader that a newer term has replaced gets a proper reply.
   */
  protected override installWholeSnapshot(
    { Term, LeaderId, LastSnapShotIncludeIndex }: raftRpcProctoc.InstallSnapshotRequest,
    _controller: MprpcController,
    done: Done,
  ): void {
    void this.raft.refuseSnapshot(Term, LeaderId).then((reply) => {
      if (reply.term > Term) return done(toSnapshotResponse(reply));
      this.#complaints.add(
        { node: this.raft.id, leader: LeaderId, lastIncludedIndex: LastSnapShotIncludeIndex },
        "the C++ leader has compacted its log, and its snapshots contain no data, so this node can't catch up: " +
          "keep the remaining C++ nodes running, and copy the keys to a new cluster with mprpc migrate copy",
      );
      done(unreadableResponse);
    });
  }
}

/**
 * A C++ leader can't admit a joining node, and ignores the replies of one. But each of its requests
 * reaches to the end of its log, which is all that the node can have acknowledged. So the first request
 * that succeeds admits the node, once all others have told their terms.
 */
export function appendFromCppLeader(
  raft: Pick<Raft, "admissionNonce" | "appendEntries">,
  request: AppendEntries,
  done: (reply: AppendEntriesReply) => void,
): void {
  const admits = raft.admissionNonce;
  if (admits === undefined) return raft.appendEntries(request, done);
  raft.appendEntries({ ...request, admits }, (reply) =>
    done(reply.term === request.term ? { ...reply, joining: undefined } : reply),
  );
}
