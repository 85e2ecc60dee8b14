/** Formats the store's log commands for `mprpc-raft data dump`. */

import { valueField } from "../../cluster/backup/formatEntry.js";
import { getLogTime } from "../../cluster/commandHead.js";
import { noBytes } from "../../lib/bytes.js";
import { escapeBytes } from "../../lib/escape.js";
import { OperationKind, type KvOperation, type WriteRequest } from "../../proto/keyValue.js";
import { decodeBoostOp } from "../state/cpp/boostOp.js";
import {
  accessKind,
  batchKind,
  decodeAccess,
  decodeHistoryEntry,
  decodeSession,
  decodeWrites,
  getRenewedLeases,
  getWriteCredential,
  historyKind,
  leaseKind,
  SessionAction,
  sessionKind,
  writeKind,
} from "../state/log/entries.js";
import { decodeCredential } from "../state/users/clients.js";

const kindNames = Object.keys(OperationKind);

/**
 * @param keysOnly print each value's length instead of its content.
 * @throws if this version can't decode the command.
 */
export function formatCommand(command: Uint8Array, keysOnly: boolean): string {
  const timeMs = getLogTime(command);
  switch (command[0]) {
    case leaseKind:
      return [`kind=lease time=${timeMs}`, ...getRenewedLeases(command).map(leaseField)].join(" ");
    case historyKind: {
      const changes = Object.entries(decodeHistoryEntry(command)).filter(([, value]) => value > 0);
      return [`kind=history time=${timeMs}`, ...changes.map((each) => each.join("="))].join(" ");
    }
    case accessKind:
      // Omit the document, which contains password hashes.
      return `kind=access time=${timeMs} replaces=${decodeAccess(command).expected}`;
    case sessionKind: {
      const { action, credential, clientId } = decodeSession(command);
      const owner = escapeBytes(decodeOwner(credential));
      return `kind=session action=${Object.keys(SessionAction)[action]} client=${escapeBytes(clientId)} owner=${owner} time=${timeMs}`;
    }
    case writeKind:
    case batchKind: {
      const owner = decodeOwner(getWriteCredential(command));
      const writes = decodeWrites(command).flatMap((request) => {
        const { compares, operations, otherwise } = request;
        const steps = [...operations, ...otherwise].map((step) => operationFields(step, keysOnly));
        const counts = `compares=${compares.length} otherwise=${otherwise.length}`;
        return [sessionFields(request, owner, timeMs), counts, ...steps];
      });
      return [command[0] === writeKind ? "kind=write" : "kind=batch", ...writes].join(" ");
    }
    default: {
      const op = decodeBoostOp(command);
      const session = sessionFields(op, noBytes, op.logTimeMs);
      return `kind=boost op=${op.operation} ${session} key=${escapeBytes(op.key)} ${valueField(op.value, keysOnly)}`;
    }
  }
}

function decodeOwner(credential: Uint8Array): Uint8Array {
  return Buffer.from(decodeCredential(credential)?.name ?? "");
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
