import { timingSafeEqual } from "node:crypto";
import { toHex } from "../../lib/bytes.js";
import type { ClusterKey } from "../../raft/transport/clusterKey.js";
import { UserPrincipal } from "../access/clients.js";

/** Token lifetime. etcd clients reauthenticate when their token expires. */
const tokenMs = 3_600_000;
/** Capacity of the token cache. The oldest token is evicted, and verified again on its next use. */
const maxKnown = 10_000;

/**
 * Issues and verifies auth tokens. A token identifies the user and the password used to log in, and is signed with the
 * cluster key, so every node accepts it until it expires or the password changes. Its three dot-separated parts are
 * base64url([name, password ID, expiry]), the key ID in hex, and the signature in hex.
 */
export class Tokens {
  readonly #key: () => ClusterKey;
  readonly #known = new Map<string, Known>();
  /** The cluster key with which the cached tokens were verified. */
  #checkedWith: ClusterKey | null = null;

  constructor(key: () => ClusterKey) {
    this.#key = key;
  }

  make({ name, secretId }: UserPrincipal): string {
    const key = this.#key();
    const content = [name, toHex(secretId!), Date.now() + tokenMs];
    const text = `${Buffer.from(JSON.stringify(content)).toString("base64url")}.${toHex(key.keyId)}`;
    return `${text}.${toHex(key.sign(text)!)}`;
  }

  /** Returns null for an invalid or expired token. */
  principalOf(token: string): UserPrincipal | null {
    const key = this.#key();
    if (key !== this.#checkedWith) this.#known.clear();
    this.#checkedWith = key;
    const known = this.#known.get(token) ?? this.#read(token);
    if (known === null || known.untilMs < Date.now()) return null;
    if (this.#known.size >= maxKnown) this.#known.delete(this.#known.keys().next().value!);
    this.#known.set(token, known);
    return known.principal;
  }

  #read(token: string): Known | null {
    const [content = "", keyId = "", signature = ""] = token.split(".");
    const expected = this.#key().sign(`${content}.${keyId}`, Buffer.from(keyId, "hex"));
    const actual = Buffer.from(signature, "hex");
    if (expected?.length !== actual.length || !timingSafeEqual(expected, actual)) return null;
    const [name, secretId, untilMs] = JSON.parse(Buffer.from(content, "base64url").toString()) as [
      string,
      string,
      number,
    ];
    return { principal: new UserPrincipal(name, Buffer.from(secretId, "hex")), untilMs };
  }
}

interface Known {
  readonly principal: UserPrincipal;
  readonly untilMs: number;
}
