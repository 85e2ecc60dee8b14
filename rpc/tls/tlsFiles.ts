import { existsSync, readFileSync, statSync } from "node:fs";

/** About four times the size of a bundle of all public CAs. */
const maxTlsFileBytes = 1024 * 1024;

/** PEM texts: this side's own certificate, and the authorities that it trusts. */
export interface TlsCredentials {
  /** The certificate, followed by the intermediate ones up to its authority. */
  readonly cert?: string | Buffer | undefined;
  readonly key?: string | Buffer | undefined;
  /** The authorities that may have issued a peer's certificate. Default: those that Node trusts. */
  readonly ca?: string | Buffer | undefined;
}

/** Gives credentials that may change while the program runs. */
export interface TlsSource {
  /** For error texts. */
  readonly paths?: TlsFilePaths;
  /**
   * Returns the current credentials: the same object as long as they have not changed. It must be
   * quick, since it is called before every handshake.
   * @throws Error when they can't be read.
   */
  load(): TlsCredentials;
}

export interface TlsFilePaths {
  readonly cert?: string | undefined;
  readonly key?: string | undefined;
  readonly ca?: string | undefined;
}

/**
 * Credentials in PEM files, which are read again once one of them has changed: was replaced, was
 * written to, or is a symbolic link that points elsewhere now. While the new certificate and key
 * don't match yet, the old ones stay in use.
 */
export class TlsFiles implements TlsSource {
  readonly paths: TlsFilePaths;
  readonly #ownRequired: boolean;
  #credentials: TlsCredentials = {};
  /** Identifies the state of the files that was read; empty before that. */
  #version = "";

  /** `ownRequired` false: `cert` and `key` may be missing, as long as both are. */
  constructor(paths: TlsFilePaths, ownRequired = true) {
    this.paths = paths;
    this.#ownRequired = ownRequired;
  }

  /** @throws Error when a file can't be read or is larger than any certificate. */
  load(): TlsCredentials {
    const { ca } = this.paths;
    const [cert, key] = [this.paths.cert, this.paths.key].map((path) =>
      this.#ownRequired || existsSync(path ?? "") ? path : undefined,
    );
    const version = [cert, key, ca].map(versionOf).join(" ");
    if (version === this.#version) return this.#credentials;
    this.#credentials = { cert: read(cert), key: read(key), ca: read(ca) };
    this.#version = version;
    return this.#credentials;
  }
}

function versionOf(path: string | undefined): string {
  if (path === undefined) return "-";
  const found = statSync(path, { bigint: true });
  // The error of reading a directory would not name it, and reading a pipe would block the process.
  if (!found.isFile()) {
    throw new Error(`${path} is ${found.isDirectory() ? "a directory" : "no regular file"}`);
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
