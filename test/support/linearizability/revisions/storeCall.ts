/** A call to the `KeyValue` service, and its response. */

import type { Outcome, ReadRequest, Result } from "../../../../proto/keyValue.js";
import { showBytes } from "../explain.js";
import type { Steps } from "./transactionModel.js";

export interface StoreResponse {
  readonly outcome: Outcome;
  readonly revision: number;
  /** Null if the client did not receive the results; they are then not checked. */
  readonly results: readonly Result[] | null;
}

interface Timed {
  readonly client: string;
  /** In any unit, on a single clock. Calls are concurrent unless one returned before the other started. */
  readonly callTime: number;
  /** Infinity if there was no response. */
  readonly returnTime: number;
}

export interface WriteCall extends Timed {
  readonly kind: "write";
  readonly request: Steps;
  /** Null if the outcome is unknown: the transaction may take effect at any time after the call, or never. */
  readonly response: StoreResponse | null;
}

export interface ReadCall extends Timed {
  readonly kind: "read";
  readonly request: ReadRequest;
  readonly response: StoreResponse;
}

/** Omit calls that definitely failed, and reads without a response. */
export type StoreCall = WriteCall | ReadCall;

/** Formats a call as one human-readable line. */
export function describeCall({ client, kind, request, response }: StoreCall): string {
  const end = response === null ? "without a response" : `returned ${describe(response)}`;
  return `${client}'s ${kind} ${describe(request)}, ${end}`;
}

/** Omits empty and zero fields, as the wire format does. */
export function describe(message: unknown): string {
  return JSON.stringify(message, shown).replaceAll(/\\?"/g, "");
}

/** Reads the original field, because `JSON.stringify` converts a Buffer to an object first. */
function shown(this: Record<string, unknown>, name: string): unknown {
  const field = this[name];
  if (field instanceof Uint8Array) return field.length === 0 ? undefined : showBytes(field, 40);
  const isEmpty = field === 0 || field === false || field === null;
  return isEmpty || (Array.isArray(field) && field.length === 0) ? undefined : field;
}
