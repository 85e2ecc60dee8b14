import { unavailable } from "../../../cluster/requestError.js";
import { toHex } from "../../../lib/bytes.js";
import { computeMac, isSameMac } from "../../../lib/secrets.js";
import { dateNow } from "../../../lib/timers.js";
import type { CallerClassifier } from "../../../rpc/index.js";
import type { Principal } from "../../../rpc/peerIdentity.js";
import type { AccessControl } from "../../requests/accessControl.js";
import { UserPrincipal } from "../../state/users/clients.js";
import { createDeniedUser, type User, type Users } from "../../state/users/users.js";
import { toEtcdError } from "./etcdErrors.js";

/** Capacity of the token cache. The oldest token is evicted, and verified again on its next use. */
const maxCachedTokens = 10_000;

/** The principal of a call whose token is malformed, forged or expired. It maps to no user. */
const invalidToken: Principal = { privileged: false };
const revokedToken = createDeniedUser("unauthenticated", "token is no longer valid");

type Claims = [name: string, secretId: string, issuedAtMs: number];

/**
 * The user of a token. An open stream stays authenticated after its token expires. It loses its authentication when a
 * member is removed, because that replaces the secret that signed the token.
 */
class TokenPrincipal extends UserPrincipal {
  readonly issuedAtMs: number;
  readonly isCurrent: () => boolean;

  constructor([name, secretId, issuedAtMs]: Claims, isCurrent: () => boolean) {
    super(name, Buffer.from(secretId, "hex"));
    this.issuedAtMs = issuedAtMs;
    this.isCurrent = isCurrent;
  }

  override resolve(users: Users): User {
    return this.isCurrent() ? super.resolve(users) : revokedToken;
  }
}

/**
 * Issues and verifies auth tokens. A token identifies the user and the password used to log in, and is signed with the
 * membership secret, so every node accepts it until it expires, the password changes or a member is removed. Its two
 * dot-separated parts are base64url([name, password ID, time of issue]) and the signature in hex.
 */
export class Tokens {
  readonly #getSecret: () => string | undefined;
  readonly #lifetimeMs: number;
  readonly #cache = new Map<string, TokenPrincipal>();

  /**
   * @param getSecret returns `PeerDirectory.secret`.
   * @param lifetimeMs 0 means unlimited. It is not part of a token, so lowering it also ends existing ones.
   */
  constructor(getSecret: () => string | undefined, lifetimeMs = 0) {
    this.#lifetimeMs = lifetimeMs || Infinity;
    this.#getSecret = getSecret;
  }

  /** @throws RpcError UNAVAILABLE if the node has no cluster yet. */
  issue({ name, secretId }: UserPrincipal): string {
    const secret = this.#getSecret();
    if (secret === undefined) throw unavailable("the node does not belong to a cluster yet");
    const claims: Claims = [name, toHex(secretId!), dateNow()];
    const text = Buffer.from(JSON.stringify(claims)).toString("base64url");
    return `${text}.${toHex(computeMac(secret, "token", text))}`;
  }

  /** Returns null for an invalid or expired token. */
  verify(token: string): UserPrincipal | null {
    const principal = this.#cache.get(token) ?? this.#parse(token);
    if (principal === null || !principal.isCurrent()) return null;
    if (dateNow() - principal.issuedAtMs > this.#lifetimeMs) return null;
    this.#cache.set(token, principal);
    if (this.#cache.size > maxCachedTokens) this.#cache.delete(this.#cache.keys().next().value!);
    return principal;
  }

  #parse(token: string): TokenPrincipal | null {
    const secret = this.#getSecret();
    const [, text, signature] = /^([\w-]+)\.([0-9a-f]{64})$/.exec(token) ?? [];
    if (secret === undefined || text === undefined) return null;
    if (!isSameMac(computeMac(secret, "token", text), Buffer.from(signature!, "hex"))) return null;
    const claims = JSON.parse(Buffer.from(text, "base64url").toString()) as Claims;
    return new TokenPrincipal(claims, () => this.#getSecret() === secret);
  }
}

/**
 * Classifies the callers on the etcd port, and sets `controller.origin.principal` from the call's token. A valid token
 * counts even while access control is disabled on this node, which may be lagging.
 */
export function createEtcdClassifier(
  access: Pick<AccessControl, "users" | "getUserForOrigin">,
  tokens: Tokens,
  isProtected = false,
): CallerClassifier {
  return (controller) => {
    // Plaintext on loopback must not grant more access than the RPC port does, so apply the rules for TLS clients.
    if (isProtected && !controller.origin.encrypted)
      controller.origin = { ...controller.origin, encrypted: true };
    const { origin, metadata } = controller;
    const token = metadata.get("token") ?? metadata.get("authorization");
    if (token !== null) {
      // As in etcd, the first of several values counts.
      const principal = tokens.verify(token.replace(/^Bearer |,.*/gi, ""));
      if (principal !== null) controller.origin = { ...origin, principal };
      // As in etcd, an invalid token does not fall back to the client's certificate.
      else if (access.users.isAuthEnabled)
        controller.origin = { ...origin, principal: invalidToken, identity: undefined };
    }
    const { rejection } = access.getUserForOrigin(controller.origin);
    return rejection === null ? null : toEtcdError(rejection, controller);
  };
}
