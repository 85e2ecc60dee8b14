import { createPrivateKey, X509Certificate } from "node:crypto";
import { tlsErrorText } from "./tlsError.js";
import type { TlsCredentials, TlsFilePaths } from "./tlsFiles.js";

/**
 * Validates credentials more strictly than OpenSSL, whose errors do not identify the bad input. OpenSSL also accepts a
 * `ca` with no certificate, and then trusts nobody or, for an empty string, the public root CAs.
 * @throws Error naming the invalid input, by path if it came from a file.
 */
export function checkCredentials(credentials: TlsCredentials, paths: TlsFilePaths = {}): void {
  const { cert, key, ca } = credentials;
  const certName = paths.cert ?? "credentials.cert";
  const keyName = paths.key ?? "credentials.key";
  if (ca !== undefined) parseCertificates(ca, paths.ca ?? "credentials.ca");
  const own = cert === undefined ? undefined : parseCertificates(cert, certName)[0]!;
  const secret = key === undefined ? undefined : named(keyName, () => createPrivateKey(key));
  if ((own === undefined) !== (secret === undefined)) {
    const [present, missing] = own === undefined ? [keyName, certName] : [certName, keyName];
    throw new Error(`${present} also requires ${missing}`);
  }
  if (own !== undefined && !own.checkPrivateKey(secret!)) {
    throw new Error(`${keyName} does not match the certificate ${certName}`);
  }
}

const certificatePem =
  /-----BEGIN (?:X509 |TRUSTED )?CERTIFICATE-----[^-]*-----END (?:X509 |TRUSTED )?CERTIFICATE-----/g;

/** @throws Error if `pem` is truncated or contains no valid certificate. */
export function parseCertificates(pem: string | Buffer, name: string): X509Certificate[] {
  const text = pem.toString("latin1");
  const found = text.match(certificatePem) ?? [];
  // OpenSSL would silently ignore a truncated block.
  if (count(text, "-----BEGIN") !== count(text, "-----END")) {
    throw new Error(`${name} is truncated`);
  }
  if (found.length === 0) throw new Error(`${name} contains no PEM certificate`);
  return found.map((certificate) => named(name, () => new X509Certificate(certificate)));
}

function count(text: string, part: string): number {
  return text.split(part).length - 1;
}

function named<T>(name: string, parse: () => T): T {
  try {
    return parse();
  } catch (error) {
    throw new Error(`${name}: ${tlsErrorText(error)}`, { cause: error });
  }
}
