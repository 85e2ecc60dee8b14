import { OperationKind, Outcome, Target, type KvOperation } from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { WaitQueue, type QueueEntries } from "../../proto/waitQueue.js";
import { tag } from "../../rpc/api/handCodec.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { Backend } from "./backend.js";
import { toLeaseId, toNumber } from "./convert.js";
import { throwInnerClientError } from "./errors.js";
import type { v3electionpb as pb } from "./gen/messages.js";
import { Election, ElectionDescriptor, ElectionMethods } from "./gen/services.js";
import { acquire, hasRevision, openStore } from "./queue.js";
import { withEncodedResponses, writeKeyValue } from "./responses.js";

const campaign = { ...ElectionMethods.Campaign, waits: true };
const descriptor = withEncodedResponses(withMethods(ElectionDescriptor, [campaign]));

/** Implements etcd's `Election` service, compatible with `etcdctl elect`. */
export class ElectionService extends Election {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  override get descriptor(): ServiceDescriptor {
    return descriptor;
  }

  override async Campaign(request: pb.CampaignRequest, controller: MprpcController) {
    const won = await acquire(this.#backend, request, controller);
    // The candidate's key may have been deleted during the wait. etcd omits this check, so two of its clients can both
    // consider themselves the leader.
    if (won === undefined) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    const leader = { name: request.name, key: won.key, rev: BigInt(won.token), lease: won.lease };
    return { header: this.#backend.header(won.joinedAt), leader };
  }

  override async Proclaim({ leader, value }: pb.ProclaimRequest, controller: MprpcController) {
    const put = { kind: OperationKind.put, value, lease: toLeaseId(leader?.lease ?? 0n) };
    const { outcome, revision } = await this.#writeLeaderKey(leader, put, controller);
    if (outcome !== Outcome.ok) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    return { header: this.#backend.header(revision) };
  }

  override async Leader({ name }: pb.LeaderRequest, controller: MprpcController) {
    const first = await new WaitQueue(name).readFirst(openStore(this.#backend, controller));
    if (first.entries.length === 0) throw new RpcError(RpcStatus.UNKNOWN, "election: no leader");
    return this.#toResponse(first);
  }

  /** Streams every leader change and every proclaimed value. */
  override async *Observe({ name }: pb.LeaderRequest, controller: MprpcController) {
    for await (const first of new WaitQueue(name).observe(openStore(this.#backend, controller)))
      if (first.entries.length > 0) yield this.#toResponse(first);
  }

  override async Resign({ leader }: pb.ResignRequest, controller: MprpcController) {
    const reply = await this.#writeLeaderKey(leader, { kind: OperationKind.delete }, controller);
    return { header: this.#backend.header(reply.revision) };
  }

  /** Applies `operation` to the leader's key, if it still has its original create revision. */
  #writeLeaderKey(
    leader: pb.LeaderKey.$Properties | null | undefined,
    operation: Init<KvOperation>,
    controller: MprpcController,
  ) {
    if (!leader) throw new RpcError(RpcStatus.UNKNOWN, '"leader" field must be provided');
    const { key, rev } = leader as pb.LeaderKey;
    const compares = [hasRevision(key, Target.createRevision, toNumber(rev))];
    const txn = { compares, operations: [{ ...operation, key }] };
    return this.#backend.write(txn, controller).catch(throwInnerClientError);
  }

  #toResponse({ revision, entries: [first] }: QueueEntries): object {
    return this.#backend.createResponse(revision, (out) => writeKeyValue(out, tag.bytes2, first!));
  }
}
