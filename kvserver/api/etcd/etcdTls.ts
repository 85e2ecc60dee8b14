import { ConfigError } from "../../../lib/configError.js";
import { getErrorMessage } from "../../../lib/errors.js";
import { checkCredentials } from "../../../rpc/tls/tlsCheck.js";
import { TlsFiles, type ServerTlsOptions } from "../../../rpc/index.js";
import type { KvNodeOptions } from "../../options.js";

/**
 * Returns the TLS options for the etcd port's own certificate; undefined without `etcdCertFile`. Its CA is trusted only on
 * that port, so it can't issue a member's certificate.
 * @throws ConfigError if a file is unreadable or invalid.
 */
export function loadEtcdTls(options: Partial<KvNodeOptions>): ServerTlsOptions | undefined {
  const { etcdCertFile: cert, etcdKeyFile: key, etcdTrustedCaFile: ca } = options;
  if (!cert) return undefined;
  const files = new TlsFiles({ cert, key, ca: ca || undefined });
  try {
    checkCredentials(files.load(), files.paths);
  } catch (cause) {
    throw new ConfigError("etcd API", 0, getErrorMessage(cause), { cause });
  }
  // Client certificates are optional, because users can log in with a password instead.
  return { credentials: files, requestCert: Boolean(ca), rejectUnauthorized: false };
}
