import { noBytes } from "../../../lib/bytes.js";
import { DocumentCodec, type mprpc } from "../../../proto/index.js";
import { isPrefixRange, prefixRange } from "../../../proto/keyValue.js";
import { encodeMessage } from "../../../rpc/byteWriter.js";

/** See proto/access.proto. */
export type AccessDocument = Omit<mprpc.access.v1.Document, "revision">;
export type Role = AccessDocument["roles"][number];
/** A role's permissions on a key range. */
export type RangeGrant = Role["range_grants"][number];
export type UserEntry = AccessDocument["users"][number];
export type Secret = UserEntry["secrets"][number];

export function decodeDocument(bytes: Uint8Array): AccessDocument {
  return DocumentCodec.decode(bytes);
}

export function encodeDocument(document: mprpc.access.v1.Document.$Properties): Uint8Array {
  return encodeMessage(DocumentCodec, document);
}

/** Returns all of a role's grants, with prefixes converted to ranges. */
export function getRangeGrants({ grants, range_grants }: Role): RangeGrant[] {
  const prefixGrants = grants.map(({ prefix, read, write }) => ({
    ...prefixRange(prefix),
    read,
    write,
  }));
  return [...prefixGrants, ...range_grants];
}

/** Returns a copy of the role with its grants replaced. Ranges that match a prefix are stored as prefix grants. */
export function withRangeGrants(role: Role, permissions: readonly RangeGrant[]): Role {
  return {
    ...role,
    grants: permissions
      .filter(isPrefixRange)
      .map(({ key, read, write }) => ({ prefix: key, read, write })),
    range_grants: permissions.filter((permission) => !isPrefixRange(permission)),
  };
}

/** The replicated users and roles. Immutable: every change replaces the whole record. */
export interface AccessRecord {
  /** Incremented on every change. 0 if users have never been configured. */
  readonly revision: number;
  /** An encoded `Document` (proto/access.proto), opaque to the state machine. */
  readonly document: Uint8Array;
}

export const noAccessRecord: AccessRecord = Object.freeze({ revision: 0, document: noBytes });
