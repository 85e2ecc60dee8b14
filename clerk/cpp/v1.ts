/**
 * What the Clerk needs for revision-1 nodes, such as C++ nodes. They have no sessions, and remember
 * only the last request id of each client.
 */
import { randomInt } from "node:crypto";
import type { GetRequest } from "../calls/serverNode.js";
import { clerkLimits } from "../options.js";

/** The largest request that a C++ node accepts. */
const maxV1RequestBytes = 60_000;

const idDigits = 39;

/** A random id of decimal digits. Ids of C++ clerks are not random: their generator has no seed. */
export function v1ClientId(): Uint8Array {
  const digits = Array.from({ length: idDigits }, (_, position) =>
    position === 0 ? randomInt(1, 10) : randomInt(10),
  );
  return Buffer.from(digits.join(""), "latin1");
}

/** @param bytes The size of key and value together. */
export function isTooLargeForV1(bytes: number): boolean {
  return bytes + clerkLimits.requestOverheadBytes > maxV1RequestBytes;
}

/** Makes reads with a client id of their own, because a read changes a client's last request id. */
export class V1Reads {
  readonly #clientId = v1ClientId();
  #count = 0;

  next(key: Uint8Array): GetRequest {
    return { Key: key, ClientId: this.#clientId, RequestId: ++this.#count };
  }
}
