import { createHash, createHmac, randomBytes, scrypt, timingSafeEqual } from "node:crypto";
import { getPeerHost } from "../../lib/address.js";
import { noBytes } from "../../lib/bytes.js";
import { delay, type Environment } from "../../lib/environment.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { Secret } from "./accessDocument.js";

/** scrypt with N = 2^15 uses 32 MiB and takes about 60 ms. */
const passwordCost = 15;
const blockSize = 8;
const hashBytes = 32;
const maxPasswordChars = 1024;
/** Tokens use a fast hash, so they must be long enough to resist brute force. */
const minTokenChars = 32;
const maxWaiting = 16;
/** Per-host limit on pending logins, so that a brute-force attack from one host can't lock out other clients. */
const maxWaitingPerHost = maxWaiting / 2;
const maxCachedLogins = 10_000;

/**
 * Hashes and verifies passwords. Hashes are computed one at a time at a 50% duty cycle, because the same thread pool
 * also writes the WAL.
 *
 * Successful logins are cached, so that repeating one takes microseconds. This matters after a node failure, when
 * thousands of clients reconnect to another node.
 */
export class Passwords {
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Per-process HMAC key, so that cache entries can't be used for offline password guessing. */
  readonly #key = randomBytes(hashBytes);
  /** Cache of successful logins, as HMACs of the credentials. */
  readonly #cachedLogins = new Set<string>();
  /** Verifications in flight, keyed by HMAC, so that identical concurrent logins share one. */
  readonly #running = new Map<string, Promise<boolean>>();
  /** Dummy secret for unknown users, so that response time does not reveal whether a user exists. */
  readonly #decoy: Secret = {
    id: randomBytes(16),
    salt: randomBytes(16),
    hash: randomBytes(hashBytes),
    cost: passwordCost,
  };
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;
  /** Number of pending verifications per host. */
  readonly #waitingByHost = new Map<string, number>();

  constructor(environment: Pick<Environment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  /**
   * Returns the secret that matches a password or token, or null. `peer` is the client's address.
   * @throws RpcError with UNAVAILABLE if too many verifications are pending.
   */
  async find(
    user: string,
    password: string,
    secrets: readonly Secret[],
    peer: string,
  ): Promise<Secret | null> {
    if (password.length > maxPasswordChars) return null;
    const token = hashToken(password);
    const tokenSecret = secrets.find(({ cost, hash }) => cost === 0 && isEqual(hash, token));
    if (tokenSecret !== undefined) return tokenSecret;
    const secret = secrets.find(({ cost }) => cost > 0);
    const isValid = await this.#check(user, password, secret ?? this.#decoy, peer);
    return isValid && secret !== undefined ? secret : null;
  }

  /** Hashes a new password or token for storage. */
  async createSecret(id: Uint8Array, password: string, isToken: boolean): Promise<Secret> {
    const minChars = isToken ? minTokenChars : 1;
    if (password.length < minChars || password.length > maxPasswordChars) {
      const what = isToken ? "a token" : "a password";
      const text = `${what} must be ${minChars} to ${maxPasswordChars} characters long`;
      throw new RpcError(RpcStatus.INVALID_ARGUMENT, text);
    }
    if (isToken) return { id, salt: noBytes, hash: hashToken(password), cost: 0 };
    const salt = randomBytes(16);
    return {
      id,
      salt,
      hash: await this.#hash(password, salt, passwordCost),
      cost: passwordCost,
    };
  }

  #check(user: string, password: string, secret: Secret, peer: string): Promise<boolean> {
    const cacheKey = createHmac("sha256", this.#key)
      .update(JSON.stringify([user, password]))
      .update(secret.hash)
      .digest("base64");
    if (this.#cachedLogins.has(cacheKey)) return Promise.resolve(true);
    let check = this.#running.get(cacheKey);
    if (check === undefined) {
      const host = getPeerHost(peer);
      const waiting = this.#waitingByHost.get(host) ?? 0;
      if (waiting >= maxWaitingPerHost) throw tooMany();
      this.#waitingByHost.set(host, waiting + 1);
      check = this.#compare(password, secret, cacheKey).finally(() => {
        this.#running.delete(cacheKey);
        this.#leave(host);
      });
      this.#running.set(cacheKey, check);
    }
    return check;
  }

  #leave(host: string): void {
    const waiting = this.#waitingByHost.get(host)! - 1;
    if (waiting === 0) this.#waitingByHost.delete(host);
    else this.#waitingByHost.set(host, waiting);
  }

  async #compare(
    password: string,
    { salt, hash, cost }: Secret,
    cacheKey: string,
  ): Promise<boolean> {
    if (!isEqual(await this.#hash(password, salt, cost), hash)) return false;
    if (this.#cachedLogins.size >= maxCachedLogins) this.#cachedLogins.clear();
    this.#cachedLogins.add(cacheKey);
    return true;
  }

  /** Queues a hash computation behind those already pending. */
  #hash(password: string, salt: Uint8Array, cost: number): Promise<Buffer> {
    if (this.#waiting >= maxWaiting) throw tooMany();
    this.#waiting++;
    let startedMs = 0;
    const hash = this.#last.then(() => {
      startedMs = this.#environment.now();
      return hashPassword(password, salt, cost);
    });
    const rest = (): Promise<void> => {
      this.#waiting--;
      const tookMs = this.#environment.now() - startedMs;
      return delay(this.#environment, tookMs);
    };
    this.#last = hash.then(rest, rest);
    return hash;
  }
}

function tooMany(): RpcError {
  return new RpcError(RpcStatus.UNAVAILABLE, "too many pending logins: retry later");
}

function hashToken(token: string): Buffer {
  return createHash("sha256").update(token).digest();
}

function hashPassword(password: string, salt: Uint8Array, cost: number): Promise<Buffer> {
  const N = 2 ** cost;
  // Node.js rejects scrypt parameters that need more memory than `maxmem`.
  const options = { N, r: blockSize, p: 1, maxmem: 2 * 128 * N * blockSize };
  return new Promise((resolve, reject) =>
    scrypt(password, salt, hashBytes, options, (error, hash) =>
      error === null ? resolve(hash) : reject(error),
    ),
  );
}

function isEqual(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && timingSafeEqual(a, b);
}
