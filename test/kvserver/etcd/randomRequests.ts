import { etcdserverpb } from "../../../kvserver/etcd/gen/messages.js";
import { KVDescriptor, LeaseDescriptor } from "../../../kvserver/etcd/gen/services.js";
import type { ServiceDescriptor } from "../../../rpc/api/service.js";
import type { Prng } from "../../support/prng.js";

const { SortOrder, SortTarget } = etcdserverpb.RangeRequest;
const { CompareResult, CompareTarget } = etcdserverpb.Compare;

/** A small key set makes requests collide. The keys share prefixes, and one ends with the highest byte value. */
const keys = ["a", "a/1", "a/2", "b", "b\u00ff", "c", "d"];
const leases = [7n, 8n];

export interface RandomRequest {
  readonly service: ServiceDescriptor;
  readonly method: string;
  readonly request: object;
}

/** Generates random requests to etcd's `KV` and `Lease` services, many of them invalid. */
export class RandomRequests {
  readonly #random: Prng;
  /** The latest known revision. */
  revision = 1;

  constructor(random: Prng) {
    this.#random = random;
  }

  next(): RandomRequest {
    const random = this.#random;
    if (random.chance(0.1)) return this.#ofLeases();
    if (random.chance(0.02)) return this.#toKv("Compact", this.compact());
    const kind = random.int(0, 5);
    if (kind < 2) return this.#toKv("Txn", this.transaction(0));
    if (kind < 4) return this.#toKv("Range", this.range());
    return kind === 4 ? this.#toKv("Put", this.put()) : this.#toKv("DeleteRange", this.delete());
  }

  #toKv(method: string, request: object): RandomRequest {
    return { service: KVDescriptor, method, request };
  }

  #ofLeases(): RandomRequest {
    const random = this.#random;
    const ID = random.pick([...leases, 9n]);
    const requests = {
      LeaseGrant: { ID, TTL: random.pick([1000n, 100_000n, 10_000_000_000n]) },
      LeaseRevoke: { ID },
      LeaseTimeToLive: { ID, keys: random.chance(0.5) },
    };
    const method = random.pick(Object.keys(requests) as (keyof typeof requests)[]);
    return { service: LeaseDescriptor, method, request: requests[method] };
  }

  put(): etcdserverpb.PutRequest.$Properties {
    const random = this.#random;
    const ignore_value = random.chance(0.1);
    const ignore_lease = random.chance(0.1);
    const isLeased = !ignore_value && random.chance(0.15);
    return {
      key: this.#key(),
      value: ignore_value && random.chance(0.8) ? this.#bytes("") : this.#value(),
      prev_kv: random.chance(0.3),
      // etcd versions differ in whether they report a missing key or a missing lease first.
      lease: isLeased ? random.pick(leases) : 0n,
      ignore_value,
      ignore_lease,
    };
  }

  range(): etcdserverpb.RangeRequest.$Properties {
    const random = this.#random;
    const bound = (): bigint => (random.chance(0.1) ? this.#revision() : 0n);
    return {
      ...this.#range(),
      limit: random.chance(0.4) ? BigInt(random.int(0, 4)) : 0n,
      revision: random.chance(0.2) ? this.#revision() : 0n,
      sort_order: random.chance(0.4) ? (random.pick(Object.values(SortOrder)) as 0) : 0,
      sort_target: random.chance(0.4) ? (random.pick(Object.values(SortTarget)) as 0) : 0,
      keys_only: random.chance(0.2),
      count_only: random.chance(0.1),
      min_mod_revision: bound(),
      max_mod_revision: bound(),
      min_create_revision: bound(),
      max_create_revision: bound(),
    };
  }

  delete(openEnd = "\0"): etcdserverpb.DeleteRangeRequest.$Properties {
    const isRange = this.#random.chance(0.3);
    const range = isRange ? this.#range(openEnd) : { key: this.#key() };
    return { ...range, prev_kv: this.#random.chance(0.5) };
  }

  compact(): etcdserverpb.CompactionRequest.$Properties {
    const revision = this.#revision();
    return { revision: revision < 2n ? 2n : revision, physical: this.#random.chance(0.5) };
  }

  transaction(depth: number): etcdserverpb.TxnRequest.$Properties {
    return {
      compare: this.#some(2, () => this.#compare()),
      success: this.#some(3, () => this.#operation(depth)),
      failure: this.#some(3, () => this.#operation(depth)),
    };
  }

  #operation(depth: number): etcdserverpb.RequestOp.$Properties {
    const random = this.#random;
    if (depth < 2 && random.chance(0.15)) return { request_txn: this.transaction(depth + 1) };
    const kind = random.int(0, 3);
    if (kind === 0) return { request_range: this.range() };
    // etcd does not detect an overlap between an open-ended range and a put.
    if (kind === 1) return { request_delete_range: this.delete("a0") };
    return { request_put: this.put() };
  }

  #compare(): etcdserverpb.Compare.$Properties {
    const random = this.#random;
    const target = random.pick(Object.values(CompareTarget)) as 0;
    const operands = {
      [CompareTarget.VERSION]: { version: BigInt(random.int(0, 3)) },
      [CompareTarget.CREATE]: { create_revision: this.#revision() },
      [CompareTarget.MOD]: { mod_revision: this.#revision() },
      [CompareTarget.VALUE]: { value: this.#value() },
      [CompareTarget.LEASE]: { lease: random.pick([0n, ...leases]) },
    };
    const result = random.pick(Object.values(CompareResult)) as 0;
    const range = random.chance(0.3) ? this.#range() : { key: this.#key() };
    return { ...range, target, result, ...operands[target] };
  }

  #some<T>(maxCount: number, create: () => T): T[] {
    return Array.from({ length: this.#random.int(0, maxCount) }, create);
  }

  #range(openEnd = "\0"): { key: Uint8Array; range_end?: Uint8Array } {
    const random = this.#random;
    const key = this.#key();
    if (random.chance(0.3)) return { key };
    return { key, range_end: this.#bytes(random.pick([openEnd, "b", "c", "e", "a0"])) };
  }

  #revision(): bigint {
    const random = this.#random;
    if (random.chance(0.05)) return BigInt(this.revision + random.int(0, 3));
    return BigInt(Math.max(0, this.revision - random.int(0, 12)));
  }

  #key(): Uint8Array {
    return this.#bytes(this.#random.chance(0.02) ? "" : this.#random.pick(keys));
  }

  #value(): Uint8Array {
    return this.#bytes(this.#random.pick(["", "1", "2", "3"]));
  }

  #bytes(text: string): Uint8Array {
    return Buffer.from(text, "latin1");
  }
}
