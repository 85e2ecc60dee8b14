import { noBytes } from "../../lib/bytes.js";
import { OperationKind, Outcome, type KvEntry } from "../../proto/keyValue.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { withMethods, type ServiceDescriptor } from "../../rpc/api/service.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { v3electionpb } from "./gen/messages.js";
import { Election, ElectionDescriptor, ElectionMethods } from "./gen/services.js";
import { leaseIdOf } from "./leaseIds.js";
import { deletion, EtcdWaitQueue } from "./queue.js";
import { keyValueOf } from "./keyValue.js";
import { numberOf } from "./ranges.js";
import type { Store } from "./store.js";

type LeaderKey = v3electionpb.LeaderKey;

const descriptor = withMethods(ElectionDescriptor, [{ ...ElectionMethods.Campaign, waits: true }]);

/** Implements etcd's `Election` service, compatible with `etcdctl elect`. */
export class ElectionService extends Election {
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  override get descriptor(): ServiceDescriptor {
    return descriptor;
  }

  override async Campaign(
    { name, lease: requestedLease, value }: v3electionpb.CampaignRequest,
    controller: MprpcController,
  ): Promise<v3electionpb.CampaignResponse.$Properties> {
    const queue = new EtcdWaitQueue(this.#store, name, controller);
    const position = await queue.join(requestedLease, value);
    const { key, lease, revision, found } = position;
    const rev = BigInt(revision);
    const leader = { name, key, rev, lease };
    if (found !== undefined && Buffer.compare(found.value, value) !== 0)
      await this.#proclaim(leader, value, controller);
    // The candidate's key may have been deleted during the wait. etcd omits this check, so two of its clients can both
    // consider themselves the leader.
    if ((await queue.waitUntilFirst(position)) === undefined)
      throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
    return { header: this.#store.header(position.joinedAt), leader };
  }

  override async Proclaim(
    { leader, value }: v3electionpb.ProclaimRequest,
    controller: MprpcController,
  ): Promise<v3electionpb.ProclaimResponse.$Properties> {
    const revision = await this.#proclaim(requireLeaderKey(leader), value, controller);
    return { header: this.#store.header(revision) };
  }

  override async Leader(
    { name }: v3electionpb.LeaderRequest,
    controller: MprpcController,
  ): Promise<v3electionpb.LeaderResponse.$Properties> {
    const { at, entries } = await new EtcdWaitQueue(this.#store, name, controller).entries();
    const [leader] = entries;
    if (leader === undefined) throw new RpcError(RpcStatus.UNKNOWN, "election: no leader");
    return this.#response(at, leader);
  }

  /** Streams every leader change and every proclaimed value. */
  override async *Observe(
    { name }: v3electionpb.LeaderRequest,
    controller: MprpcController,
  ): AsyncGenerator<v3electionpb.LeaderResponse.$Properties, void, undefined> {
    const queue = new EtcdWaitQueue(this.#store, name, controller);
    let lastSent = 0;
    for (;;) {
      const { at, entries } = await queue.entries();
      const leader = entries[0] ?? (await queue.firstToJoin(at + 1));
      if (leader === undefined) continue;
      const { key, modRevision } = leader;
      const revision = Math.max(at, modRevision);
      if (modRevision !== lastSent) yield this.#response(revision, leader);
      lastSent = modRevision;
      for await (const entry of queue.changes({ key, end: noBytes }, revision + 1)) {
        if (entry.version === 0) break;
        lastSent = entry.modRevision;
        yield this.#response(lastSent, entry);
      }
    }
  }

  override async Resign(
    { leader }: v3electionpb.ResignRequest,
    controller: MprpcController,
  ): Promise<v3electionpb.ResignResponse.$Properties> {
    const { name, key, rev } = requireLeaderKey(leader);
    const queue = new EtcdWaitQueue(this.#store, name, controller);
    const reply = await queue.replace({ key, revision: numberOf(rev) }, deletion(key));
    return { header: this.#store.header(reply.revision) };
  }

  async #proclaim(
    { name, key, rev, lease }: LeaderKey,
    value: Uint8Array,
    controller: MprpcController,
  ): Promise<number> {
    const put = { kind: OperationKind.put, key, value, lease: leaseIdOf(lease) };
    const queue = new EtcdWaitQueue(this.#store, name, controller);
    const reply = await queue.replace({ key, revision: numberOf(rev) }, put);
    if (reply.outcome === Outcome.ok) return reply.revision;
    throw new RpcError(RpcStatus.UNKNOWN, "election: not leader");
  }

  #response(revision: number, leader: KvEntry): v3electionpb.LeaderResponse.$Properties {
    return { header: this.#store.header(revision), kv: keyValueOf(leader) };
  }
}

function requireLeaderKey(
  leader: v3electionpb.LeaderKey.$Properties | null | undefined,
): LeaderKey {
  if (leader) return leader as LeaderKey;
  throw new RpcError(RpcStatus.UNKNOWN, '"leader" field must be provided');
}
