import { createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { checkOptionNames, type OptionNames } from "../../lib/optionNames.js";
import { tlsErrorText } from "./tlsError.js";

/** Maximum PEM file size: about four times a bundle of all public CAs. */
const maxTlsFileBytes = 1024 * 1024;

/** PEM-encoded certificate, private key and trusted CAs. */
export interface TlsCredentials {
  /** The certificate, followed by any intermediate certificates. */
  readonly cert?: string | Buffer | undefined;
  /** The unencrypted private key of `cert`. */
  readonly key?: string | Buffer | undefined;
  /** CAs trusted to issue the peer's certificate. Default: Node's root CAs. */
  readonly ca?: string | Buffer | undefined;
}

export const credentialNames: OptionNames<TlsCredentials> = { cert: true, key: true, ca: true };

/** Provides credentials that may be rotated at runtime. */
export interface TlsSource {
  /** File paths, for error messages. */
  readonly paths?: TlsFilePaths;
  /**
   * Returns the current credentials, as the same object until they change. Called before every handshake, so it must be
   * fast.
   * @throws Error if they can't be read.
   */
  load(): TlsCredentials;
}

/** The PEM files that `TlsFiles` reads. */
export interface TlsFilePaths {
  /** The certificate, followed by any intermediate certificates. */
  readonly cert?: string | undefined;
  /** The unencrypted private key of `cert`. */
  readonly key?: string | undefined;
  /** CAs trusted to issue the peer's certificate. Default: Node's root CAs. */
  readonly ca?: string | undefined;
}

/**
 * Loads credentials from PEM files, and reloads them when a file is replaced or modified or its symlink is retargeted.
 * The old credentials stay in use until the new certificate and key match.
 */
export class TlsFiles implements TlsSource {
  readonly paths: TlsFilePaths;
  readonly #ownRequired: boolean;
  #credentials: TlsCredentials = {};
  /** Fingerprint of the files' metadata at the last load; empty before the first. */
  #version = "";

  /**
   * The files are not read until `load` is called. If `ownRequired` is false, `cert` and `key` may both be missing.
   * @throws TypeError for an unknown name in `paths`.
   */
  constructor(paths: TlsFilePaths, ownRequired = true) {
    checkOptionNames("TlsFiles", paths, credentialNames);
    this.paths = paths;
    this.#ownRequired = ownRequired;
  }

  /**
   * Returns the current credentials, as the same object until a file changes.
   * @throws Error if a file can't be read or is too large.
   */
  load(): TlsCredentials {
    const { ca } = this.paths;
    const [cert, key] = [this.paths.cert, this.paths.key].map((path) =>
      this.#ownRequired || existsSync(path ?? "") ? path : undefined,
    );
    const version = [cert, key, ca].map(getFileVersion).join(" ");
    if (version === this.#version) return this.#credentials;
    this.#credentials = { cert: read(cert), key: read(key), ca: read(ca) };
    this.#version = version;
    return this.#credentials;
  }
}

function getFileVersion(path: string | undefined): string {
  if (path === undefined) return "-";
  const found = statSync(path, { bigint: true });
  // Reading a directory fails without naming the path, and reading a pipe would block the process.
  if (!found.isFile()) {
    throw new Error(`${path} is ${found.isDirectory() ? "a directory" : "not a regular file"}`);
  }
  const { ino, size, mtimeNs, ctimeNs } = found;
  if (size > maxTlsFileBytes) {
    throw new RangeError(`${path} is larger than ${maxTlsFileBytes} bytes`);
  }
  return `${ino}:${size}:${mtimeNs}:${ctimeNs}`;
}

function read(path: string | undefined): Buffer | undefined {
  return path === undefined ? undefined : readFileSync(path);
}

/**
 * Validates credentials more strictly than OpenSSL, whose errors do not identify the bad input. OpenSSL also accepts a
 * `ca` with no certificate, and then trusts nobody or, for an empty string, the public root CAs.
 * @throws Error naming the invalid input, by path if it came from a file.
 */
export function checkCredentials(credentials: TlsCredentials, paths: TlsFilePaths = {}): void {
  checkOptionNames("tls.credentials", credentials, credentialNames);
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
