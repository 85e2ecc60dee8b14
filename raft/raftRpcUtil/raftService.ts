import { getErrorMessage } from "../../lib/errors.js";
import { guardLogger, type Logger } from "../../lib/logger.js";
import type { raftRpcProctoc } from "../../proto/index.js";
import type { CallOrigin, MprpcController } from "../../rpc/mprpcController.js";
import type { MethodDescriptor, RpcService, ServiceDescriptor } from "../../rpc/service.js";
import { RpcStatus } from "../../rpc/status.js";
import { rejectCall } from "../../rpc/stub.js";
import { ThrottledLog } from "../../rpc/throttledLog.js";
import type { AppendEntries } from "../core/types.js";
import { NodeIdentity } from "../handshake/nodeHandshake.js";
import type { Raft } from "../raft.js";
import { checkAppendEntries, checkInstallSnapshot, checkRequestVote } from "./checkRequests.js";
import {
  fromSnapshotRequest,
  fromVoteArgs,
  raftService,
  toSnapshotResponse,
  toVoteReply,
} from "./raftMethods.js";

export type Done = (response: unknown) => void;
type RequestVoteArgs = raftRpcProctoc.RequestVoteArgs;
type InstallSnapshotRequest = raftRpcProctoc.InstallSnapshotRequest;
type TimeoutNowArgs = raftRpcProctoc.TimeoutNowArgs;
type ReadIndexArgs = raftRpcProctoc.ReadIndexArgs;

/**
 * A node's raftRpc service: validates each request and passes it to `Raft`. The sender named in a request must match
 * the node that authenticated on the connection, so the provider must also serve a `NodeHandshake`.
 */
export class RaftService implements RpcService {
  readonly descriptor: ServiceDescriptor = raftService;
  protected readonly raft: Raft;
  readonly #errorLog: ThrottledLog;

  /** Creates the service for `RpcProvider.notifyService`. By default, nothing is logged. */
  constructor(raft: Raft, log?: Logger) {
    this.raft = raft;
    const guarded = guardLogger(log);
    this.#errorLog = new ThrottledLog((fields, text) => guarded.error(fields, text));
  }

  /** @internal */
  callMethod(
    method: MethodDescriptor,
    controller: MprpcController,
    request: unknown,
    done: Done,
  ): void {
    if (!this.raft.isRunning) {
      rejectCall(controller, done, RpcStatus.UNAVAILABLE, "this node is starting or stopping");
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
        return rejectCall(controller, done, RpcStatus.UNIMPLEMENTED, `no method ${method.name}`);
    }
  }

  /** Returns true if the connection is authenticated as member `from`. */
  protected isFrom(from: number, { principal }: CallOrigin): boolean {
    return principal instanceof NodeIdentity && principal.member === from && principal.isMember;
  }

  /** Returns the error message for an unauthenticated request that claims to come from node `from`. */
  protected describeUnauthenticated(_from: number, { protocolVersion }: CallOrigin): string {
    const rule = "only authenticated members may send Raft requests";
    return protocolVersion === 1
      ? `${rule}. If the sender is a C++ node, set commandCodec=boost`
      : rule;
  }

  protected appendEntries(request: AppendEntries, _controller: MprpcController, done: Done): void {
    this.raft.appendEntries(request, done);
  }

  /** Rejects an unchunked snapshot, which only C++ nodes send. */
  protected installWholeSnapshot(
    _args: InstallSnapshotRequest,
    controller: MprpcController,
    done: Done,
  ): void {
    this.#rejectRequest("unchunked snapshots are not supported", controller, done);
  }

  #AppendEntries(request: AppendEntries, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(request.from, controller, done)) return;
    const problem = checkAppendEntries(request, this.raft);
    if (problem !== null) return this.#rejectRequest(problem, controller, done);
    this.appendEntries(request, controller, done);
  }

  #RequestVote(args: RequestVoteArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.CandidateId, controller, done)) return;
    const request = fromVoteArgs(args);
    const problem = checkRequestVote(request, this.raft);
    if (problem !== null) return this.#rejectRequest(problem, controller, done);
    this.raft.requestVote(request, (reply) => done(toVoteReply(reply)));
  }

  #InstallSnapshot(args: InstallSnapshotRequest, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.LeaderId, controller, done)) return;
    const request = fromSnapshotRequest(args);
    const problem = checkInstallSnapshot(request, this.raft);
    if (problem !== null) return this.#rejectRequest(problem, controller, done);
    if (!args.Chunked) return this.installWholeSnapshot(args, controller, done);
    this.raft.installSnapshot(request).then(
      (reply) => done(toSnapshotResponse(reply)),
      (error: unknown) => rejectCall(controller, done, RpcStatus.INTERNAL, getErrorMessage(error)),
    );
  }

  #TimeoutNow(args: TimeoutNowArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.LeaderId, controller, done)) return;
    const request = { type: "TimeoutNow", term: args.Term, from: args.LeaderId } as const;
    this.raft.timeoutNow(request, (reply) => done({ Term: reply.term }));
  }

  #ReadIndex(args: ReadIndexArgs, controller: MprpcController, done: Done): void {
    if (!this.#checkSender(args.NodeId, controller, done)) return;
    this.raft.readIndexForFollower(args.NodeId, args.Term, (index) =>
      done({ Index: Math.max(index, 0) }),
    );
  }

  /** Rejects the request and returns false unless it came from node `from`. */
  #checkSender(from: number, controller: MprpcController, done: Done): boolean {
    const { origin } = controller;
    if (this.isFrom(from, origin)) return true;
    const { principal } = origin;
    if (principal instanceof NodeIdentity && principal.isMember) {
      const text = `node ${principal.member} sent a request claiming to be node ${from}`;
      this.#rejectRequest(text, controller, done, RpcStatus.PERMISSION_DENIED);
    } else {
      // UNAUTHENTICATED causes a node that is still a member to reauthenticate.
      const text =
        principal instanceof NodeIdentity
          ? `node ${principal.member} must authenticate again: ${principal.rejection}`
          : this.describeUnauthenticated(from, origin);
      this.#rejectRequest(text, controller, done, RpcStatus.UNAUTHENTICATED);
    }
    return false;
  }

  #rejectRequest(
    problem: string,
    controller: MprpcController,
    done: Done,
    status: RpcStatus = RpcStatus.INVALID_ARGUMENT,
  ): void {
    this.#errorLog.add({ peer: controller.peer }, `rejected a Raft request: ${problem}`);
    rejectCall(controller, done, status, problem);
  }
}
