/** Formats log entries for `mprpc data dump`, one per line. */
import {
  checkKind,
  decodeCheck,
  getLogTime,
  type StateCheck,
} from "../../cluster/replica/entries.js";
import { noBytes, toHex } from "../../lib/bytes.js";
import { escapeBytes } from "../../lib/escape.js";
import { OperationKind, type KvOperation, type WriteRequest } from "../../proto/keyValue.js";
import { parseClusterVersion, EntryType } from "../../raft/core/clusterVersions.js";
import { decodeMembers, withoutSecrets, type Members } from "../../raft/core/members.js";
import type { ClusterVersion, LogEntry } from "../../raft/core/types.js";
import { decodeCredential } from "../state/users/clients.js";
import { decodeBoostOp, type Op } from "../state/cpp/boostOp.js";
import {
  accessKind,
  decodeAccess,
  leaseKind,
  getWriteCredential,
  decodeSession,
  decodeWrite,
  SessionAction,
  sessionKind,
  type SessionEntry,
  writeKind,
} from "../state/log/entries.js";
import { getRenewedLeases } from "../state/log/leaseEntry.js";

type EntryContent =
  | { readonly kind: "noop" }
  | { readonly kind: "version"; readonly raised: ClusterVersion }
  | { readonly kind: "members"; readonly members: Members }
  | {
      readonly kind: "write";
      readonly timeMs: number;
      readonly owner: Uint8Array;
      readonly request: WriteRequest;
    }
  | { readonly kind: "lease"; readonly timeMs: number; readonly leases: readonly Uint8Array[] }
  | { readonly kind: "access"; readonly timeMs: number; readonly expected: number }
  | { readonly kind: "check"; readonly timeMs: number; readonly check: StateCheck }
  | { readonly kind: "session"; readonly timeMs: number; readonly session: SessionEntry }
  | { readonly kind: "boost"; readonly op: Op };

const kindNames = Object.keys(OperationKind);

/** Decodes a log entry. Returns null if this version can't decode it. */
export function readEntry(entry: LogEntry): EntryContent | null {
  const { command } = entry;
  try {
    const raised = parseClusterVersion(entry);
    if (raised !== undefined) return { kind: "version", raised };
    if (entry.type === EntryType.members)
      return { kind: "members", members: withoutSecrets(decodeMembers(command)) };
    if (command.length === 0) return { kind: "noop" };
    const timeMs = getLogTime(command);
    if (command[0] === writeKind)
      return {
        kind: "write",
        timeMs,
        owner: Buffer.from(decodeCredential(getWriteCredential(command))?.name ?? ""),
        request: decodeWrite(command),
      };
    if (command[0] === leaseKind)
      return { kind: "lease", timeMs, leases: getRenewedLeases(command) };
    // Omit the document, which contains password hashes.
    if (command[0] === accessKind)
      return { kind: "access", timeMs, expected: decodeAccess(command).expected };
    if (command[0] === checkKind) return { kind: "check", timeMs, check: decodeCheck(command) };
    if (command[0] === sessionKind)
      return { kind: "session", timeMs, session: decodeSession(command) };
    return { kind: "boost", op: decodeBoostOp(command) };
  } catch {
    return null;
  }
}

/** @param keysOnly print each value's length instead of its content. */
export function formatEntry(entry: LogEntry, keysOnly: boolean): string {
  const content = readEntry(entry);
  const head = `index=${entry.index} term=${entry.term} kind=${content?.kind ?? "unreadable"}`;
  if (content === null) return `${head} ${valueField(entry.command, keysOnly)}`;
  const fields = formatFields(content, keysOnly);
  return fields === "" ? head : `${head} ${fields}`;
}

export function valueField(value: Uint8Array, lengthOnly: boolean): string {
  return lengthOnly ? `valueBytes=${value.length}` : `value=${escapeBytes(value)}`;
}

function formatFields(content: EntryContent, keysOnly: boolean): string {
  switch (content.kind) {
    case "noop":
      return "";
    case "version":
      return `version=${content.raised.version} id=${toHex(content.raised.id)}`;
    case "members":
      return JSON.stringify(content.members);
    case "lease":
      return [`time=${content.timeMs}`, ...content.leases.map(leaseField)].join(" ");
    case "access":
      return `time=${content.timeMs} replaces=${content.expected}`;
    case "check": {
      const { from, compared_index, hashes } = content.check;
      const found = hashes!.map(({ node, hash }) => `node${node}=${(hash ?? 0).toString(16)}`);
      const head = `time=${content.timeMs} from=${escapeBytes(from!)} compared=${compared_index}`;
      return [head, ...found].join(" ");
    }
    case "session": {
      const { action, credential, clientId } = content.session;
      const owner = escapeBytes(Buffer.from(decodeCredential(credential)?.name ?? ""));
      return `action=${Object.keys(SessionAction)[action]} client=${escapeBytes(clientId)} owner=${owner} time=${content.timeMs}`;
    }
    case "write": {
      const { compares, operations, otherwise } = content.request;
      const steps = [...operations, ...otherwise].map((step) => operationFields(step, keysOnly));
      const counts = `compares=${compares.length} otherwise=${otherwise.length}`;
      return [sessionFields(content.request, content.owner, content.timeMs), counts, ...steps].join(
        " ",
      );
    }
    default: {
      const { operation, key, value } = content.op;
      const session = sessionFields(content.op, noBytes, content.op.logTimeMs);
      return `op=${operation} ${session} key=${escapeBytes(key)} ${valueField(value, keysOnly)}`;
    }
  }
}

function sessionFields(
  {
    clientId,
    requestId,
    firstUnfinished,
  }: Omit<WriteRequest, "compares" | "operations" | "otherwise">,
  owner: Uint8Array,
  timeMs: number,
): string {
  const client = `client=${escapeBytes(clientId)} request=${requestId}`;
  const ownerField = owner.length === 0 ? "" : ` owner=${escapeBytes(owner)}`;
  return `${client}${ownerField} unfinished=${firstUnfinished} time=${timeMs}`;
}

function operationFields(operation: KvOperation, keysOnly: boolean): string {
  const { kind, key, end, value, lease, ttlMs, number, txn } = operation;
  const fields = [`op=${kindNames[kind]}`];
  const isPut = kind === OperationKind.put;
  if (isPut || key.length > 0) fields.push(`key=${escapeBytes(key)}`);
  if (end.length > 0) fields.push(`end=${escapeBytes(end)}`);
  if (isPut || value.length > 0) fields.push(valueField(value, keysOnly));
  if (lease.length > 0) fields.push(leaseField(lease));
  if (ttlMs > 0) fields.push(`ttl=${ttlMs}`);
  if (number !== 0) fields.push(`number=${number}`);
  if (txn !== null) {
    const nested = [...txn.operations, ...txn.otherwise];
    fields.push(`(${nested.map((each) => operationFields(each, keysOnly)).join(" ")})`);
  }
  return fields.join(" ");
}

function leaseField(lease: Uint8Array): string {
  return `lease=${escapeBytes(lease)}`;
}
