import { toHex } from "../../lib/bytes.js";
import { computeMac, isSameMac } from "../../raft/transport/secrets.js";
import { unavailable } from "../access/accessControl.js";
import { UserPrincipal } from "../access/clients.js";
import { createDeniedUser, type User, type Users } from "../access/users.js";

/** Token lifetime. etcd clients reauthenticate when their token expires. */
const tokenMs = 3_600_000;
/** Capacity of the token cache. The oldest token is evicted, and verified again on its next use. */
const maxKnown = 10_000;

const revokedToken = createDeniedUser("unauthenticated", "token is no longer valid");

/** A stream keeps its principal after the token expires, but not after a member's removal has replaced the secret. */
export class TokenPrincipal extends UserPrincipal {
  readonly #isCurrent: () => boolean;

  constructor(name: string, secretId: Uint8Array, isCurrent: () => boolean) {
    super(name, secretId);
    this.#isCurrent = isCurrent;
  }

  override resolve(users: Users): User {
    return this.#isCurrent() ? super.resolve(users) : revokedToken;
  }
}

/**
 * Issues and verifies auth tokens. A token identifies the user and the password used to log in, and is signed with the
 * membership secret, so every node accepts it until it expires, the password changes or a member is removed. Its two
 * dot-separated parts are base64url([name, password ID, expiry]) and the signature in hex.
 */
export class Tokens {
  readonly #getSecret: () => string | undefined;
  readonly #known = new Map<string, Known>();
  /** The secret with which the cached tokens were verified. */
  #checkedWith: string | undefined;

  /** @param getSecret returns `PeerDirectory.secret`. */
  constructor(getSecret: () => string | undefined) {
    this.#getSecret = getSecret;
  }

  /** @throws RpcError UNAVAILABLE if the node has no cluster yet. */
  make({ name, secretId }: UserPrincipal): string {
    const secret = this.#getSecret();
    if (secret === undefined) throw unavailable("the node does not belong to a cluster yet");
    const content = [name, toHex(secretId!), Date.now() + tokenMs];
    const text = Buffer.from(JSON.stringify(content)).toString("base64url");
    return `${text}.${toHex(computeMac(secret, "token", text))}`;
  }

  /** Returns null for an invalid or expired token. */
  principalOf(token: string): UserPrincipal | null {
    const secret = this.#getSecret();
    if (secret === undefined) return null;
    if (secret !== this.#checkedWith) this.#known.clear();
    this.#checkedWith = secret;
    const known = this.#known.get(token) ?? readToken(token, secret, this.#getSecret);
    if (known === null || known.untilMs < Date.now()) return null;
    if (this.#known.has(token)) return known.principal;
    if (this.#known.size >= maxKnown) this.#known.delete(this.#known.keys().next().value!);
    this.#known.set(token, known);
    return known.principal;
  }
}

function readToken(
  token: string,
  secret: string,
  getSecret: () => string | undefined,
): Known | null {
  const [, text, signature] = /^([\w-]+)\.([0-9a-f]{64})$/.exec(token) ?? [];
  if (text === undefined) return null;
  if (!isSameMac(computeMac(secret, "token", text), Buffer.from(signature!, "hex"))) return null;
  const content = Buffer.from(text, "base64url").toString();
  const [name, secretId, untilMs] = JSON.parse(content) as [string, string, number];
  const isCurrent = (): boolean => getSecret() === secret;
  return { principal: new TokenPrincipal(name, Buffer.from(secretId, "hex"), isCurrent), untilMs };
}

interface Known {
  readonly principal: UserPrincipal;
  readonly untilMs: number;
}
