/** Shorthands for hand-written histories, all on the key "k". */

import { latin1Bytes } from "../bytes.js";
import type { Operation } from "./operation.js";

const key = latin1Bytes("k");

type Span = readonly [callTime: number, returnTime: number];

const completed = (client: string, [callTime, returnTime]: Span) =>
  ({ client, key, outcome: "ok", callTime, returnTime }) as const;

export function put(client: string, value: string, span: Span): Operation {
  return { ...completed(client, span), kind: "put", value: latin1Bytes(value) };
}

export function append(client: string, value: string, span: Span): Operation {
  return { ...completed(client, span), kind: "append", value: latin1Bytes(value) };
}

/** `output`: null for a missing key. */
export function get(client: string, output: string | null, span: Span): Operation {
  const found = output === null ? undefined : latin1Bytes(output);
  return { ...completed(client, span), kind: "get", output: found };
}

/** Returns a copy of the operation with an unknown outcome. */
export function unknown(operation: Operation): Operation {
  return { ...operation, outcome: "unknown", returnTime: Infinity };
}

/** Returns a copy of the operation, marked as failed. */
export function failed(operation: Operation): Operation {
  return { ...operation, outcome: "failed" };
}

/** A worst case for the search: each order of the appends yields different values, and none explains the get. */
export function hardHistory(clients: number): Operation[] {
  const appends = Array.from({ length: clients }, (_, at) =>
    append(`client ${at}`, "a".repeat(at + 1), [0, 9]),
  );
  const length = (clients * (clients + 1)) / 2;
  return [...appends, get("reader", "a".repeat(length - 1), [10, 11])];
}
