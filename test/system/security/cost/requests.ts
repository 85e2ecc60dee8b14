/** The data that the fuzzer stores, and requests that are generated from their schemas to be expensive on that data. */

import protobuf from "protobufjs";
import { operationFields, operationRules } from "../../../../kvserver/state/log/operationRules.js";
import { KiB } from "../../../../lib/bytes.js";
import { OperationKind } from "../../../../proto/keyValue.js";
import { Prng } from "../../../support/prng.js";

export const maxRequestBytes = 1024 * KiB;
const padding = "x".repeat(32 * KiB);
const bigValue = Buffer.alloc(256 * KiB, "v");
/** Groups of keys by prefix: plain keys, keys of one lease, deleted keys, equal large values, long keys, one hot key. */
const counts = { "a/": 12_000, "b/": 6_000, "c/": 3_000, "d/": 40, [`e/${padding}`]: 300, "f/": 1 };
const getKey = (prefix: string, at: number): Buffer => Buffer.from(`${prefix}${100_000 + at}`);
/** The 8 bytes of a numeric etcd lease ID. */
const getLease = (id: number): Buffer => Buffer.from(id.toString(16).padStart(16, "0"), "hex");
const leases = Array.from({ length: 1000 }, (_, at) => getLease(at + 1));

/** Returns the operations that free the lease IDs which `createData` uses. */
export function revokeLeases(): object[] {
  return leases.map((lease) => ({ kind: OperationKind.revoke, lease }));
}

/** Returns the operations that restore the data, in batches that fit a request. */
export function* createData(): Generator<object[]> {
  yield leases.map((lease) => ({ kind: OperationKind.grant, lease, ttl_ms: 1e9 }));
  for (const [prefix, count] of Object.entries(counts)) {
    const value = prefix === "d/" ? bigValue : Buffer.from("1");
    const lease = prefix === "b/" ? leases[0] : undefined;
    const puts = Array.from({ length: count }, (_, at) => ({
      key: getKey(prefix, at),
      value,
      lease,
    }));
    const size = Math.min(1000, Math.floor(maxRequestBytes / 2 / (prefix.length + value.length)));
    for (let at = 0; at < count; at += size) yield puts.slice(at, at + size);
  }
}

/** Returns batches that make reads of earlier revisions expensive: scattered deletes, and many versions of one key. */
export function* createHistory(): Generator<object[]> {
  for (let end = counts["c/"]; end > 0; end -= 500)
    yield Array.from({ length: 1000 }, (_, at) =>
      at < 500
        ? { kind: OperationKind.delete, key: getKey("c/", end - at - 1) }
        : { key: getKey("f/", 0) },
    );
}

type Message = Record<string, unknown>;

/** Generates one request. Items of a list share their shape but not their keys, so that their cost adds up. */
export class RequestGenerator {
  readonly #prng: Prng;
  readonly #revision: number;
  /** The probability that a field gets an arbitrary value instead of a plausible one. */
  readonly #noise: number;
  /** The probability that a flag is set, and the length of long lists. */
  readonly #flagChance: number;
  readonly #maxLength: number;
  #itemsLeft: number;
  #bytesLeft = maxRequestBytes * 0.7;

  /** @param revision a past revision at which all the data existed. */
  constructor(prng: Prng, revision: number) {
    this.#prng = prng;
    this.#revision = revision;
    this.#noise = prng.pick([0, 0, 0, 0.05, 0.5]);
    this.#flagChance = prng.pick([0, 0.1, 0.4]);
    this.#maxLength = prng.pick([3, 30, 120, 1024]);
    this.#itemsLeft = this.#noise > 0 ? 20_000 : prng.pick([120, 1000, 8000]);
  }

  encode(type: protobuf.Type): Uint8Array {
    const bytes = type.encode(type.fromObject(this.#message(type, this.#prng, 0))).finish();
    if (this.#prng.chance(this.#noise / 4)) return bytes.subarray(0, bytes.length >> 1);
    return bytes;
  }

  /** Returns a key or a prefix. */
  key(shape = this.#prng): Buffer {
    const [prefix, count] = shape.pick(Object.entries(counts));
    if (shape.chance(0.3)) return Buffer.from(prefix.slice(0, shape.pick([1, 2])));
    this.#bytesLeft -= prefix.length;
    return getKey(prefix, this.#prng.int(0, count - 1));
  }

  #message(type: protobuf.Type, shape: Prng, depth: number): Message {
    const message: Message = {};
    const chosen = type.oneofsArray.map(({ fieldsArray }) => shape.pick(fieldsArray));
    for (const field of type.fieldsArray) {
      const isNoise = shape.chance(this.#noise);
      if (field.map || (field.partOf !== null && !chosen.includes(field))) continue;
      if (type.name === "Operation" && !isNoise && !isAccepted(field.name, message, shape))
        continue;
      const create = (from: Prng): unknown =>
        field.resolvedType instanceof protobuf.Type
          ? this.#message(field.resolvedType, from, depth + 1)
          : this.#scalar(field, message, from, isNoise);
      if (field.repeated) message[field.name] = this.#list(create, shape, depth);
      else if (depth < 80) message[field.name] = create(shape);
    }
    this.#bytesLeft -= 48;
    return message;
  }

  #list(create: (shape: Prng) => unknown, shape: Prng, depth: number): unknown[] {
    const length =
      depth > 70 ? 0 : shape.pick([depth === 0 ? 1 : 0, 0, 2, this.#maxLength, this.#maxLength]);
    const seeds = Array.from({ length: shape.pick([1, 1, 2, 5]) }, () => shape.word());
    const items: unknown[] = [];
    while (items.length < length && this.#bytesLeft > 0 && this.#itemsLeft-- > 0)
      items.push(create(new Prng(seeds[items.length % seeds.length]!)));
    return items;
  }

  #scalar(field: protobuf.Field, message: Message, shape: Prng, isNoise: boolean): unknown {
    const { name, type, resolvedType } = field;
    if (resolvedType instanceof protobuf.Enum)
      return isNoise ? 99 : shape.pick(Object.values(resolvedType.values));
    if (type === "bool") return shape.chance(this.#flagChance);
    if (type === "string") return shape.pick(["", "guest", "guest", isNoise ? padding : "other"]);
    if (type !== "bytes") {
      if (isNoise) return shape.pick([-1, 2 ** 31 - 1, 2 ** 53 - 1, 2 ** 63 - 1024, -(2 ** 63)]);
      if (/^(revision|start_revision|from)$/.test(name)) return shape.pick([0, this.#revision]);
      if (/^(lease|ID)$/.test(name)) return shape.pick([0, 0, 1, this.#prng.int(1, 1000)]);
      return /^ttl|^number/i.test(name) ? 1e6 : Number(shape.chance(this.#flagChance));
    }
    if (isNoise) return Buffer.alloc(shape.pick([0, 1, 300]), shape.pick([0, 0xff]));
    if (/^leases?$/.test(name)) return getLease(shape.pick([1, this.#prng.int(1, 1000)]));
    if (/^(key|name|prefix)$/i.test(name)) return this.key(shape);
    if (name.endsWith("end")) {
      const first = (message["key"] as Buffer | undefined)?.[0] ?? 0;
      return Buffer.from(shape.pick([[], [first + 1], [first + 1], [0x67]]));
    }
    if (name === "Op") return Buffer.from(shape.pick(["Put", "Append"]));
    if (/^client_?id$/i.test(name) && field.parent!.name !== "WriteRequest")
      return getLease(this.#prng.word());
    if (!/^value$/i.test(name)) return Buffer.alloc(0);
    const value = bigValue.subarray(0, shape.pick([1, 1, 1, 4 * KiB, bigValue.length]));
    this.#bytesLeft -= value.length;
    return value;
  }
}

/** Whether to set a field of a `KeyValue` operation. Most combinations of fields are invalid. */
function isAccepted(name: string, operation: Message, shape: Prng): boolean {
  const rules = operationRules[operation["kind"] as OperationKind];
  if (rules === undefined) return true;
  const bit = operationFields[name as keyof typeof operationFields];
  if ((rules.fields & bit) === 0) return false;
  return (rules.needed & bit) !== 0 || /^(key|value|end)$/.test(name) || shape.chance(0.3);
}
