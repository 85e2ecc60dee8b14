import { existsSync, readFileSync, statSync } from "node:fs";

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

  /** The files are not read until `load` is called. If `ownRequired` is false, `cert` and `key` may both be missing. */
  constructor(paths: TlsFilePaths, ownRequired = true) {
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
