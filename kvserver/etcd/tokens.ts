import { timingSafeEqual } from "node:crypto";
import { hexOf } from "../../lib/bytes.js";
import type { ClusterKey } from "../../raft/transport/clusterKey.js";
import { UserPrincipal } from "../access/clients.js";

/** etcd's clients log in again when a token is no longer valid. */
const tokenMs = 3_600_000;
/** The size of the cache of tokens. Beyond it, the oldest token is dropped, and checked again when it is next used. */
const maxKnown = 10_000;

/**
 * What a client shows with each call after it has logged in. A token names the user and the password that was used,
 * and is signed with the cluster key. So every node accepts it, until the password is replaced:
 *
 *     name, id of the password and time in base64url . id of the key in hex . signature in hex
 */
export class Tokens {
  readonly #key: () => ClusterKey;
  readonly #known = new Map<string, Known>();
  /** The cluster key that has signed the tokens in `#known`. */
  #checkedWith: ClusterKey | null = null;

  constructor(key: () => ClusterKey) {
    this.#key = key;
  }

  make({ name, secretId }: UserPrincipal): string {
    const key = this.#key();
    const content = [name, hexOf(secretId!), Date.now() + tokenMs];
    const text = `${Buffer.from(JSON.stringify(content)).toString("base64url")}.${hexOf(key.keyId)}`;
    return `${text}.${hexOf(key.sign(text)!)}`;
  }

  /** Null for a token that is no longer valid, or never was. */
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
    const given = Buffer.from(signature, "hex");
    if (expected?.length !== given.length || !timingSafeEqual(expected, given)) return null;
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
