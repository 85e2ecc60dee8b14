import { getErrorCode, isError, getErrorMessage } from "../../lib/errors.js";

/** Returns a TLS error's reason. OpenSSL's full messages are cluttered with source locations. */
export function tlsErrorText(error: unknown): string {
  const reason = isError(error) && "reason" in error ? error.reason : undefined;
  return typeof reason === "string" && reason !== "" ? reason : getErrorMessage(error);
}

/** Returns true if the handshake may have failed because the peer does not use TLS. */
export function maybePlain(error: Error): boolean {
  return ["ECONNRESET", "ERR_SSL_WRONG_VERSION_NUMBER"].includes(getErrorCode(error));
}

/**
 * Returns true if a connection's first chunk starts a TLS handshake. No valid request starts this way: its 22-byte
 * header would begin with field number 0.
 */
export function isTlsHello(chunk: Uint8Array): boolean {
  return chunk[0] === 0x16 && chunk[1] === 0x03;
}

/**
 * Returns true if a connection's first chunk is a TLS alert, which a TLS server may send in response to plaintext. No
 * valid reply matches: it would have a fixed32 in field 2, followed by field number 0.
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
