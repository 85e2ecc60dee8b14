import { createHash } from "node:crypto";
import { setLogTime, setWallTime } from "../../cluster/commandHead.js";
import { encodeBoostOp, type Op } from "../../kvserver/state/cpp/boostOp.js";
import { toTxn } from "../../kvserver/state/cpp/opEntries.js";
import { KvStateMachine } from "../../kvserver/state/kvStateMachine.js";
import {
  encodeLeaseEntry,
  encodeSession,
  encodeWrite,
  SessionAction,
  type CostLimits,
} from "../../kvserver/state/log/entries.js";
import { Output, type EncodedResult, type KeyValueState } from "../../kvserver/state/results.js";
import { snapshotState } from "../../kvserver/state/stateSnapshot.js";
import { Evaluation } from "../../kvserver/state/transactionEvaluation.js";
import { noBytes } from "../../lib/bytes.js";
import { runToEnd } from "../../lib/scheduler.js";
import type { Outcome, Result, Txn, WriteRequest } from "../../proto/keyValue.js";
import {
  readReplyCodec,
  writeRequestCodec,
  writeResultEntry,
  type Init,
} from "../../proto/keyValueCodecs.js";
import { encode } from "../support/encoding.js";

/** Creates a Put without a session, with `fields` overriding the defaults. */
export function createOp(fields: Partial<Op>): Op {
  const numbers = { requestId: 0, firstUnfinished: 0, logTimeMs: 0 };
  const defaults = { key: noBytes, value: noBytes, clientId: noBytes, ...numbers };
  return { operation: "Put", ...defaults, ...fields };
}

/** Encodes an op as a native cluster logs it, or with "boost" as a C++-compatible one does. */
export function createCommand(
  fields: Partial<Op>,
  codec: "compact" | "boost" = "compact",
): Uint8Array {
  const op = createOp(fields);
  const { operation, clientId, firstUnfinished, logTimeMs } = op;
  // A native cluster has no entry for a read.
  if (codec === "boost" || operation === "Get" || operation === "Unknown") return encodeBoostOp(op);
  if (operation === "Put" || operation === "Append") {
    const ids = { clientId, requestId: op.requestId, firstUnfinished };
    return createWrite({ ...toTxn(op), ...ids }, logTimeMs);
  }
  const action = operation === "OpenSession" ? SessionAction.open : SessionAction.close;
  const command = encodeSession({ action, credential: noBytes, clientId });
  setLogTime(command, logTimeMs);
  return command;
}

export const noLimits: CostLimits = { maxKeys: 0xffff_ffff, maxBytes: 0xffff_ffff };

/** Encodes a `KeyValue` write request as a log command, whose wall time equals its log time. */
export function createWrite(
  request: Init<WriteRequest>,
  logTimeMs = 0,
  limits = noLimits,
  credential = noBytes,
): Uint8Array {
  const command = encodeWrite(encode(writeRequestCodec, request), credential, limits);
  setWallTime(command, logTimeMs);
  setLogTime(command, logTimeMs);
  return command;
}

/** Encodes a Lease entry, whose wall time equals its log time. */
export function createLeaseEntry(timeMs: number, renewed: readonly Uint8Array[]): Uint8Array {
  const command = encodeLeaseEntry(timeMs, renewed);
  setWallTime(command, timeMs);
  return command;
}

export function machineOfVersion2(): KvStateMachine {
  const machine = new KvStateMachine();
  machine.raiseVersion({ version: 2, id: new Uint8Array(16).fill(7) });
  return machine;
}

export function decodedResults(results: readonly EncodedResult[]): readonly Result[] {
  return readReplyCodec.decode(encode(readReplyCodec, { results })).results;
}

/** Evaluates a transaction without applying it, as a read or a retry does. */
export function evaluate(
  state: KeyValueState,
  txn: Txn,
  revision = state.data.revision,
  succeeded?: boolean,
): { outcome: Outcome; results: readonly Result[] } {
  const output = new Output(writeResultEntry, () => true);
  const config = { state, revision, output, timeMs: 0, maxPageBytes: Infinity, writer: null };
  const evaluation = new Evaluation({ ...config, limits: noLimits, floor: state.data.floor });
  const outcome = runToEnd(evaluation.run(txn, succeeded));
  return { outcome, results: decodedResults(output.results ?? []) };
}

/** Returns a digest that is equal on replicas that applied the same log. */
export function stateDigest(machine: KvStateMachine): string {
  const hash = createHash("sha256");
  for (const chunk of snapshotState(machine)) hash.update(chunk);
  return hash.digest("hex");
}
