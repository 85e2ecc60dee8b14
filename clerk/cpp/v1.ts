/**
 * Support for protocol v1 nodes, such as C++ nodes. They have no sessions, and deduplicate requests using only each
 * client's last request ID.
 */
import { randomInt } from "node:crypto";
import type { GetRequest } from "../calls/serverNode.js";
import { clerkLimits } from "../options.js";

/** The largest request that a C++ node accepts. */
const maxV1RequestBytes = 60_000;

const idDigits = 39;

/** Generates a random decimal client ID. The C++ clerk's IDs are predictable, because its generator is unseeded. */
export function v1ClientId(): Uint8Array {
  const digits = Array.from({ length: idDigits }, (_, position) =>
    position === 0 ? randomInt(1, 10) : randomInt(10),
  );
  return Buffer.from(digits.join(""), "latin1");
}

/** @param bytes combined size of the key and the value. */
export function isTooLargeForV1(bytes: number): boolean {
  return bytes + clerkLimits.requestOverheadBytes > maxV1RequestBytes;
}

/** Creates read requests under a separate client ID, because reads also advance a client's last request ID. */
export class V1Reads {
  readonly #clientId = v1ClientId();
  #count = 0;

  next(key: Uint8Array): GetRequest {
    return { Key: key, ClientId: this.#clientId, RequestId: ++this.#count };
  }
}
