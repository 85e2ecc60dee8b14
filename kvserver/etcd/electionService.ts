import {
  OperationKind,
  Outcome,
  Target,
  type KvOperation,
  type KvReply,
} from "../../proto/keyValue.js";
import type { Init } from "../../proto/keyValueCodecs.js";
import { WaitQueue, type QueueEntries } from "../../proto/waitQueue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { Backend } from "./backend.js";
import { toKeyValue, toLeaseId, toNumber } from "./convert.js";
import { toInnerClientError } from "./errors.js";
import type { v3electionpb } from "./gen/messages.js";
import { Election, ElectionDescriptor, ElectionMethods } from "./gen/services.js";
import { acquire, hasRevision, openStore } from "./queue.js";

const descriptor = withMethods(ElectionDescriptor, [{ ...ElectionMethods.Campaign, waits: true }]);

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

  override async Campaign(request: v3electionpb.CampaignRequest, controller: MprpcController) {
    const won = await acquire(this.#backend, request, controller);
    // The candidate's key may have been deleted during the wait. etcd omits this check, so two of its clients can both
    // consider themselves the leader.
    if (won === undefined) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    const leader = { name: request.name, key: won.key, rev: BigInt(won.token), lease: won.lease };
    return { header: this.#backend.header(won.joinedAt), leader };
  }

  override async Proclaim(
    { leader, value }: v3electionpb.ProclaimRequest,
    controller: MprpcController,
  ) {
    const put = { kind: OperationKind.put, value, lease: toLeaseId(leader?.lease ?? 0n) };
    const { outcome, revision } = await this.#writeLeaderKey(leader, put, controller);
    if (outcome !== Outcome.ok) throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    return { header: this.#backend.header(revision) };
  }

  override async Leader({ name }: v3electionpb.LeaderRequest, controller: MprpcController) {
    const first = await new WaitQueue(name).readFirst(openStore(this.#backend, controller));
    if (first.entries.length === 0) throw new RpcError(RpcStatus.UNKNOWN, "election: no leader");
    return this.#toResponse(first);
  }

  /** Streams every leader change and every proclaimed value. */
  override async *Observe({ name }: v3electionpb.LeaderRequest, controller: MprpcController) {
    for await (const first of new WaitQueue(name).observe(openStore(this.#backend, controller)))
      if (first.entries.length > 0) yield this.#toResponse(first);
  }

  override async Resign({ leader }: v3electionpb.ResignRequest, controller: MprpcController) {
    const reply = await this.#writeLeaderKey(leader, { kind: OperationKind.delete }, controller);
    return { header: this.#backend.header(reply.revision) };
  }

  /** Applies `operation` to the leader's key, if it still has its original create revision. */
  #writeLeaderKey(
    leader: v3electionpb.LeaderKey.$Properties | null | undefined,
    operation: Init<KvOperation>,
    controller: MprpcController,
  ): Promise<KvReply> {
    if (!leader) throw new RpcError(RpcStatus.UNKNOWN, '"leader" field must be provided');
    const { key, rev } = leader as v3electionpb.LeaderKey;
    const compares = [hasRevision(key, Target.createRevision, toNumber(rev))];
    const txn = { compares, operations: [{ ...operation, key }] };
    return this.#backend.write(txn, controller).catch((error: unknown) => {
      throw toInnerClientError(error);
    });
  }

  #toResponse({ revision, entries }: QueueEntries): v3electionpb.LeaderResponse.$Properties {
    return { header: this.#backend.header(revision), kv: toKeyValue(entries[0]!) };
  }
}
