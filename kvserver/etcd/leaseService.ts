import { OperationKind } from "../../proto/keyValue.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { Lease } from "./gen/services.js";
import { leaseIdBytes, leaseIdOf, leaseNumberOf, newLeaseNumber } from "./leaseIds.js";
import { numberOf } from "./ranges.js";
import type { Store } from "./store.js";

/** etcd's default TTL limits. */
const minTtlSeconds = 2;
const maxTtlSeconds = 9_000_000_000;

/** Implements etcd's `Lease` service. */
export class LeaseService extends Lease {
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  override async LeaseGrant(
    request: etcdserverpb.LeaseGrantRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.LeaseGrantResponse.$Properties> {
    const requested = numberOf(request.TTL);
    if (requested > maxTtlSeconds) throw etcdError("ttlTooLarge");
    const seconds = Math.max(minTtlSeconds, requested);
    const id = request.ID === 0n ? newLeaseNumber() : request.ID;
    const grant = { kind: OperationKind.grant, lease: leaseIdOf(id), ttlMs: seconds * 1000 };
    const { revision } = await this.#store.write({ operations: [grant] }, controller);
    return { header: this.#store.header(revision), ID: id, TTL: BigInt(seconds) };
  }

  override async LeaseRevoke(
    { ID }: etcdserverpb.LeaseRevokeRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.LeaseRevokeResponse.$Properties> {
    const lease = leaseIdOf(ID);
    await this.#store.catchUp(controller);
    if (ID === 0n || this.#leases.find(lease) === 0) throw etcdError("leaseNotFound");
    const revoke = { kind: OperationKind.revoke, lease };
    const { revision } = await this.#store.write({ operations: [revoke] }, controller);
    return { header: this.#store.header(revision) };
  }

  /** An expired lease is reported with a TTL of 0, not as an error. */
  override async *LeaseKeepAlive(
    requests: AsyncIterable<etcdserverpb.LeaseKeepAliveRequest>,
    controller: MprpcController,
  ): AsyncGenerator<etcdserverpb.LeaseKeepAliveResponse.$Properties, void, undefined> {
    for await (const { ID } of requests) {
      const [ttlMs] = ID === 0n ? [0] : await this.#store.keepAlive([leaseIdOf(ID)], controller);
      yield { header: this.#store.header(), ID, TTL: BigInt(Math.floor(ttlMs! / 1000)) };
    }
  }

  override async LeaseTimeToLive(
    { ID, keys }: etcdserverpb.LeaseTimeToLiveRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.LeaseTimeToLiveResponse.$Properties> {
    const id = leaseIdOf(ID);
    const [leftMs] = ID === 0n ? [0] : await this.#store.keepAlive([id], controller, true);
    await this.#store.catchUp(controller);
    const lease = this.#leases.find(id);
    const header = this.#store.header();
    if (leftMs === 0 || lease === 0) return { header, ID, TTL: -1n };
    const { data } = this.#store.kvServer.machine;
    const found = keys
      ? Array.from(this.#leases.getKeys(lease, data), (key) => Uint8Array.from(key))
      : [];
    // Renewing a lease requires write permission on its keys, but listing them requires read permission.
    if (keys) this.#store.mustRead(found, controller);
    return {
      header,
      ID,
      TTL: BigInt(Math.floor(leftMs! / 1000)),
      grantedTTL: BigInt(Math.round(this.#leases.ttlMs(lease) / 1000)),
      keys: found,
    };
  }

  /** Omits Clerk leases, whose IDs are longer than 8 bytes. */
  override async LeaseLeases(
    _request: etcdserverpb.LeaseLeasesRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.LeaseLeasesResponse.$Properties> {
    await this.#store.catchUp(controller);
    const ids = Array.from(this.#leases.allShared(), (lease) => this.#leases.getId(lease));
    const leases = ids
      .filter((id) => id.length === leaseIdBytes)
      .map((id) => ({ ID: leaseNumberOf(id) }));
    return { header: this.#store.header(), leases };
  }

  get #leases(): Store["kvServer"]["machine"]["leases"] {
    return this.#store.kvServer.machine.leases;
  }
}
