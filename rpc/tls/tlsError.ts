import { errnoOf, isError, messageOf } from "../../lib/errors.js";

/** The readable part of a TLS error: OpenSSL's own messages contain places in its source code. */
export function tlsErrorText(error: unknown): string {
  const reason = isError(error) && "reason" in error ? error.reason : undefined;
  return typeof reason === "string" && reason !== "" ? reason : messageOf(error);
}

/** Whether a handshake may have failed because the peer does not speak TLS. */
export function maybePlain(error: Error): boolean {
  return ["ECONNRESET", "ERR_SSL_WRONG_VERSION_NUMBER"].includes(errnoOf(error));
}

/**
 * Whether `chunk`, the first of a connection, begins a TLS handshake. No request begins like that:
 * it would have a header of 22 bytes that begins with field 0.
 */
export function isTlsHello(chunk: Uint8Array): boolean {
  return chunk[0] === 0x16 && chunk[1] === 0x03;
}

/**
 * Whether `chunk`, the first of a connection, is a TLS alert: a TLS server may answer a plain
 * request like that. No reply looks like one: it would hold a fixed32 in field 2, and then field 0.
 */
export function isTlsAlert(chunk: Uint8Array): boolean {
  return (
    chunk.length === 7 &&
    chunk[0] === 0x15 &&
    chunk[1] === 0x03 &&
    chunk[3] === 0 &&
    chunk[4] === 2 &&
    chunk[5]! <= 2
  );
}
