import { silentLogger, type Logger } from "../lib/logger.js";
import { messageOf } from "../lib/errors.js";
import type { raftRpcProctoc } from "../proto/index.js";
import type { MethodDescriptor, RpcService, ServiceDescriptor } from "../rpc/api/service.js";
import { RpcStatus } from "../rpc/api/status.js";
import type { CallOrigin, MprpcController } from "../rpc/mprpcController.js";
import { refuse } from "../rpc/server/refuse.js";
import type { AppendEntries } from "./core/types.js";
import type { Raft } from "./raft.js";
import {
  checkAppendEntries,
  checkInstallSnapshot,
  checkRequestVote,
} from "./transport/checkRequests.js";
import { Complaints } from "./transport/complaints.js";
import { NodeIdentity } from "./transport/nodeHandshake.js";
import {
  fromSnapshotRequest,
  fromVoteArgs,
  raftService,
  toSnapshotResponse,
  toVoteReply,
} from "./transport/raftMethods.js";

export type Done = (response: unknown) => void;
type RequestVoteArgs = raftRpcProctoc.RequestVoteArgs;
type InstallSnapshotRequest = raftRpcProctoc.InstallSnapshotRequest;
type TimeoutNowArgs = raftRpcProctoc.TimeoutNowArgs;
type ReadIndexArgs = raftRpcProctoc.ReadIndexArgs;

/**
 * The raftRpc service of one node: checks each request and gives it to `Raft`. A request must come from
 * the node that it names, over a connection on which that node has authenticated, so the provider must
 * offer a `NodeHandshake`, too.
 */
export class RaftService implements RpcService {
  readonly descriptor: ServiceDescriptor = raftService;
  protected readonly raft: Raft;
  readonly #refusals: Complaints;

  constructor(raft: Raft, log: Logger = silentLogger) {
    this.raft = raft;
    this.#refusals = new Complaints((fields, text) => log.error(fields, text));
  }

  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: Done,
  ): void {
    if (!this.raft.isRunning) {
      refuse(controller, done, RpcStatus.UNAVAILABLE, "this node is starting or stopping");
      return;
    }
    switch (method.name) {
      case "AppendEntries":
        return this.#AppendEntries(request as AppendEntries, controller, done);
      case "RequestVote":
        return this.#RequestVote(request as RequestVoteArgs, controller, done);
      case "InstallSnapshot":
        return this.#InstallSnapshot(request as InstallSnapshotRequest, controller, done);
      case "TimeoutNow":
        return this.#TimeoutNow(request as TimeoutNowArgs, controller, done);
      case "ReadIndex":
        return this.#ReadIndex(request as ReadIndexArgs, controller, done);
      default:
        return refuse(controller, done, RpcStatus.UNIMPLEMENTED, `no method ${method.name}`);
    }
  }

  /** Whether a request that names the node `from` as its sender came from this node. */
  protected isFrom(from: number, { principal }: CallOrigin): boolean {
    return principal instanceof NodeIdentity && principal.member === from && principal.isMember;
  }

  /** Explains why the request of an unauthenticated sender, who claims to be the node `from`, is rejected. */
  protected describeUnauthenticated(_from: number, { revision }: CallOrigin): string {
    const rule = "only nodes that have authenticated with the cluster key may send Raft requests";
    return revision === 1 ? `${rule}. If the sender is a C++ node, set commandCodec=boost` : rule;
  }

  protected appendEntries(request: AppendEntries, _controller: MprpcController, done: Done): void {
    this.raft.appendEntries(request, done);
  }

  /** TypeScript nodes send their snapshots in chunks, so this request is an error. */
  protected installWholeSnapshot(
    _args: InstallSnapshotRequest,
    controller: MprpcController,
    done: Done,
  ): void {
    this.#refuse("the snapshot is not sent in chunks", controller, done);
  }

  #AppendEntries(request: AppendEntries, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(request.from, controller, done)) return;
    const wrong = checkAppendEntries(request, this.raft);
    if (wrong !== null) return this.#refuse(wrong, controller, done);
    this.appendEntries(request, controller, done);
  }

  #RequestVote(args: RequestVoteArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.CandidateId, controller, done)) return;
    const request = fromVoteArgs(args);
    const wrong = checkRequestVote(request, this.raft);
    if (wrong !== null) return this.#refuse(wrong, controller, done);
    this.raft.requestVote(request, (reply) => done(toVoteReply(reply)));
  }

  #InstallSnapshot(args: InstallSnapshotRequest, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.LeaderId, controller, done)) return;
    const request = fromSnapshotRequest(args);
    const wrong = checkInstallSnapshot(request, this.raft);
    if (wrong !== null) return this.#refuse(wrong, controller, done);
    if (!args.Chunked) return this.installWholeSnapshot(args, controller, done);
    this.raft.installSnapshot(request).then(
      (reply) => done(toSnapshotResponse(reply)),
      (error: unknown) => refuse(controller, done, RpcStatus.INTERNAL, messageOf(error)),
    );
  }

  #TimeoutNow(args: TimeoutNowArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.LeaderId, controller, done)) return;
    const request = { type: "TimeoutNow", term: args.Term, from: args.LeaderId } as const;
    this.raft.timeoutNow(request, (reply) => done({ Term: reply.term }));
  }

  #ReadIndex(args: ReadIndexArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.NodeId, controller, done)) return;
    const lease = this.raft.leaseRead();
    if (lease !== null) return done({ Index: lease.index });
    this.raft.readIndex((index) => done({ Index: Math.max(index, 0) }));
  }

  /** Refuses the request and returns false if it did not come from the node `from`. */
  #checkSender(from: number, controller: MprpcController, done: Done): boolean {
    const { origin } = controller;
    if (this.isFrom(from, origin)) return true;
    const { principal } = origin;
    if (principal instanceof NodeIdentity && principal.isMember) {
      const text = `node ${principal.member} sent a request in the name of node ${from}`;
      this.#refuse(text, controller, done, RpcStatus.PERMISSION_DENIED);
    } else {
      // A node that is still a member authenticates again after this status.
      const text =
        principal instanceof NodeIdentity
          ? `node ${principal.member} was shut out: it was removed, or has an old key or certificate`
          : this.describeUnauthenticated(from, origin);
      this.#refuse(text, controller, done, RpcStatus.UNAUTHENTICATED);
    }
    return false;
  }

  #refuse(
    wrong: string,
    controller: MprpcController,
    done: Done,
    status: RpcStatus = RpcStatus.INVALID_ARGUMENT,
  ): void {
    this.#refusals.add({ peer: controller.peer }, `refused a Raft request: ${wrong}`);
    refuse(controller, done, status, wrong);
  }
}
