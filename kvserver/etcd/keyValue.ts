import type { KvEntry } from "../../proto/keyValue.js";
import type { mvccpb } from "./gen/messages.js";
import { leaseNumberOf } from "./leaseIds.js";

/** Converts a store entry to etcd's `KeyValue` message. */
export function keyValueOf(entry: KvEntry): mvccpb.KeyValue.$Properties {
  return {
    key: entry.key,
    create_revision: BigInt(entry.createRevision),
    mod_revision: BigInt(entry.modRevision),
    version: BigInt(entry.version),
    value: entry.value,
    lease: leaseNumberOf(entry.lease),
  };
}
