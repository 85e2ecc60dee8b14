import { createHash } from "node:crypto";
import { noBytes } from "../../lib/bytes.js";
import { encodeWrite } from "../../kvserver/op/entries.js";
import type { Op } from "../../kvserver/op/op.js";
import { encodeOp } from "../../kvserver/op/opCodec.js";
import { KvStateMachine } from "../../kvserver/state/stateMachine.js";
import { snapshotState } from "../../kvserver/state/stateSnapshot.js";
import type { Result, WriteRequest } from "../../proto/keyValue.js";
import { readReplyCodec, writeRequestCodec, type Init } from "../../proto/keyValueCodecs.js";
import type { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import { encode } from "../support/encoding.js";

export const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);

/** Creates a Put without a session, with `fields` overriding the defaults. */
export function createOp(fields: Partial<Op>): Op {
  const numbers = { requestId: 0, firstUnfinished: 0, logTimeMs: 0 };
  const defaults = { key: noBytes, value: noBytes, clientId: noBytes, owner: noBytes, ...numbers };
  return { operation: "Put", ...defaults, ...fields };
}

export function createCommand(
  fields: Partial<Op>,
  codec: "compact" | "boost" = "compact",
): Uint8Array {
  return encodeOp(createOp(fields), codec);
}

/** Encodes a `KeyValue` write request as a log command. */
export function createWrite(request: Init<WriteRequest>, logTimeMs = 0): Uint8Array {
  return encodeWrite(logTimeMs, noBytes, encode(writeRequestCodec, request));
}

export function machineOfVersion2(): KvStateMachine {
  const machine = new KvStateMachine();
  machine.raiseVersion({ version: 2, id: new Uint8Array(16).fill(7) });
  return machine;
}

/** Decodes the results of a `Reading`. */
export function decodedResults(results: ByteWriter): readonly Result[] {
  return readReplyCodec.decode(encode(readReplyCodec, { results })).results;
}

/** Returns a digest that is equal on replicas that applied the same log. */
export function stateDigest(machine: KvStateMachine): string {
  const hash = createHash("sha256");
  for (const chunk of snapshotState(machine)) hash.update(chunk);
  return hash.digest("hex");
}
