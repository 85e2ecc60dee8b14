import { etcdserverpb } from "../../../../kvserver/api/etcd/gen/messages.js";
import { KVDescriptor, LeaseDescriptor } from "../../../../kvserver/api/etcd/gen/services.js";
import type { ServiceDescriptor } from "../../../../rpc/service.js";
import type { Prng } from "../../../support/prng.js";

const { SortOrder, SortTarget } = etcdserverpb.RangeRequest;
const { CompareResult, CompareTarget } = etcdserverpb.Compare;

/** A small key set makes requests collide. The keys share prefixes, and one ends with the highest byte value. */
const keys = ["a", "a/1", "a/2", "b", "b\u00ff", "b1", "c", "c1", "d", "d1"];
/** Large values are sent zero-copy, and their lengths take three bytes. */
const largeValues = [20_000, 70_000].map((length) => "v".repeat(length));
export const leases = [7n, 8n];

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
  /** etcd versions differ in whether a transaction reports a failing put or a failing range first. */
  #mayFail: "puts" | "ranges" | "both" = "both";
  /** The keys that the transaction has not written yet. Most would be rejected if they chose keys at random. */
  #unwritten: string[] = [];

  constructor(random: Prng) {
    this.#random = random;
  }

  next(): RandomRequest {
    const random = this.#random;
    if (random.chance(0.1)) return this.#ofLeases();
    if (random.chance(0.02)) return this.#toKv("Compact", this.compact());
    return this.nextWithinHistory();
  }

  /** Returns a request whose effect, if it has one, is a new revision. */
  nextWithinHistory(): RandomRequest {
    const random = this.#random;
    const kind = random.int(0, 6);
    this.#mayFail = kind < 3 ? random.pick(["puts", "ranges"] as const) : "both";
    this.#unwritten = kind < 2 ? [...keys] : [];
    if (kind < 3) return this.#toKv("Txn", this.transaction(0));
    if (kind < 5) return this.#toKv("Range", this.range());
    return kind === 5 ? this.#toKv("Put", this.put()) : this.#toKv("DeleteRange", this.delete());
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
    const mayFail = this.#mayFail !== "ranges";
    const ignore_value = mayFail && random.chance(0.1);
    const ignore_lease = mayFail && random.chance(0.1);
    const isLeased = mayFail && !ignore_value && random.chance(0.15);
    return {
      key: this.#keyToWrite(),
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
    const limit = random.chance(0.4) ? BigInt(random.int(0, 4)) : 0n;
    const sort_target = random.chance(0.4) ? random.pick(Object.values(SortTarget)) : 0;
    // Given a target and a limit but no order, etcd sorts only the first keys of the range. See docs/reference/etcd.md.
    const minOrder = limit > 0n && sort_target !== 0 ? SortOrder.ASCEND : SortOrder.NONE;
    return {
      ...this.#range(),
      limit,
      revision: this.#mayFail !== "puts" && random.chance(0.25) ? this.#revision() : 0n,
      sort_order: random.chance(0.4) ? random.int(minOrder, SortOrder.DESCEND) : minOrder,
      sort_target: sort_target as 0,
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
    const range = isRange ? this.#range(openEnd) : { key: this.#keyToWrite() };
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
    if (depth < 4 && random.chance(0.22)) return { request_txn: this.transaction(depth + 1) };
    const kind = random.int(0, 4);
    if (kind < 2) return { request_range: this.range() };
    // etcd does not detect an overlap between an open-ended range and a put.
    if (kind === 2) return { request_delete_range: this.delete("a0") };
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
    return this.#bytes(this.#random.chance(0.005) ? "" : this.#random.pick(keys));
  }

  #keyToWrite(): Uint8Array {
    if (this.#unwritten.length === 0) return this.#key();
    const at = this.#random.int(0, this.#unwritten.length - 1);
    return this.#bytes(this.#unwritten.splice(at, 1)[0]!);
  }

  #value(): Uint8Array {
    if (this.#random.chance(0.04)) return this.#bytes(this.#random.pick(largeValues));
    return this.#bytes(this.#random.pick(["", "1", "2", "3"]));
  }

  #bytes(text: string): Uint8Array {
    return Buffer.from(text, "latin1");
  }
}
