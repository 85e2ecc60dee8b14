import type { X509Certificate } from "node:crypto";
import type { TLSSocket } from "node:tls";

/** What a client has proven by its credentials. Each kind of credentials has its own class. */
export interface Principal {
  /**
   * True for a client that the server depends on, such as another node of its cluster. Its requests may
   * have `maxPeerRequestBytes`, and it is exempt from `maxConnections` and `maxTotalCallsInFlight`.
   */
  readonly privileged: boolean;
}

/** What a client's TLS certificate says. */
export interface PeerIdentity {
  /** The provider's `ca` has signed the certificate. Always true unless `rejectUnauthorized` is false. */
  readonly authorized: boolean;
  /** Why `authorized` is false, as an OpenSSL code such as `CERT_HAS_EXPIRED`. */
  readonly authorizationError?: string;
  /** One line for each part, such as `CN=alice`. Empty when the certificate has no subject. */
  readonly subject: string;
  /** `DNS:alice.example`, `URI:spiffe://example/alice`, `IP Address:192.0.2.1` ... */
  readonly subjectAltNames: readonly string[];
  /** SHA-256 of the certificate, as `AB:CD:...`. */
  readonly fingerprint256: string;
  readonly certificate: X509Certificate;
}

/** The identity of the client of `socket`; undefined when it has sent no certificate. */
export function peerIdentity(socket: TLSSocket): PeerIdentity | undefined {
  const certificate = socket.getPeerX509Certificate();
  if (certificate === undefined) return undefined;
  // Node's types are wrong: a certificate that has only alternative names has no subject.
  const subject: string | undefined = certificate.subject;
  return {
    authorized: socket.authorized,
    ...(!socket.authorized && { authorizationError: String(socket.authorizationError) }),
    subject: subject ?? "",
    subjectAltNames: splitAltNames(certificate.subjectAltName ?? ""),
    fingerprint256: certificate.fingerprint256,
    certificate,
  };
}

/** A name up to the next comma; commas between quotes belong to the name. */
const altName = /(?:[^,"]|"(?:[^"\\]|\\.)*")+/g;

/**
 * Splits the string in which Node gives all alternative names. There a name with a comma or a quote
 * stands in quotes, as a JSON string, so that no name can pass for two (CVE-2021-44532).
 */
export function splitAltNames(names: string): string[] {
  return (names.match(altName) ?? []).map((name) => unquote(name.trim()));
}

function unquote(name: string): string {
  const start = name.indexOf('"');
  if (start < 0 || !name.endsWith('"')) return name;
  try {
    return name.slice(0, start) + String(JSON.parse(name.slice(start)));
  } catch {
    return name;
  }
}
