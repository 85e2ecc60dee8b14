import { createHash, createHmac, randomBytes, scrypt } from "node:crypto";
import type { LoginCall } from "../../cluster/accessPolicy.js";
import { canceledError } from "../../cluster/requestError.js";
import { getPeerHost } from "../../lib/address.js";
import { noBytes } from "../../lib/bytes.js";
import { delay, type Environment } from "../../lib/environment.js";
import { isSameMac } from "../../lib/secrets.js";
import { replicated } from "../../proto/limits.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { Secret } from "../state/users/accessDocument.js";

/** scrypt with N = 2^15 uses 32 MiB and takes about 60 ms. */
const passwordCost = 15;
const blockSize = 8;
const hashBytes = 32;
const maxPasswordChars = 1024;
/** Tokens use a fast hash, so they must be long enough to resist brute force. */
const minTokenChars = 32;
/** Distinct logins that one host may have pending. */
const maxPendingPerHost = 16;
/** Hosts that may have logins pending. Hosts that have logged in before are admitted even above this limit. */
const maxPendingHosts = 256;
const maxPendingNewPasswords = 16;
const maxCacheEntries = 10_000;

type Waiters = Set<(verification: Promise<boolean>) => void>;

/** Returns an ID for a secret whose creator has not chosen one. It is short, because it is logged with every write. */
export function createSecretId(): Uint8Array {
  return randomBytes(8);
}

/**
 * Hashes and verifies passwords. Hashes are computed one at a time at a 50% duty cycle, because the same thread pool
 * also writes a server's WAL. This is also the throttle for password guessing.
 *
 * Successful logins are cached, so that repeating one takes microseconds. This matters after a node failure, when
 * thousands of clients reconnect to another node. But a cache miss reveals a wrong password just as quickly, so the cache
 * is behind a queue per host:
 *
 *     login -> capacity check -> the host's queue -> cache -> hash queue -> scrypt
 *
 * A login reaches the cache only after all earlier wrong guesses of its host have been hashed. Each host has at most one
 * entry in the hash queue, so hosts are served round-robin.
 */
export class Passwords {
  readonly #environment: Pick<Environment, "now" | "setTimer">;
  /** Per-process HMAC key, so that cache entries can't be used for offline password guessing. */
  readonly #key = randomBytes(hashBytes);
  /** Cache of successful logins, as HMACs of the credentials. */
  readonly #cachedLogins = new Set<string>();
  /** Hosts from which a password login has succeeded. */
  readonly #knownHosts = new Set<string>();
  /** Each host's pending verifications, keyed by HMAC so that identical logins share one. No queue is empty. */
  readonly #queues = new Map<string, Map<string, Promise<boolean>>>();
  readonly #waiters = new WeakMap<Promise<boolean>, Waiters>();
  /** Dummy secret for unknown users, so that response time does not reveal whether a user exists. */
  readonly #decoy: Secret = {
    id: randomBytes(16),
    salt: randomBytes(16),
    hash: randomBytes(hashBytes),
    cost: passwordCost,
  };
  /** The tail of the hash queue. */
  #lastHash: Promise<unknown> = Promise.resolve();
  #pendingNewPasswords = 0;

  constructor(environment: Pick<Environment, "now" | "setTimer">) {
    this.#environment = environment;
  }

  /**
   * Returns the secret that matches a password or token, or null.
   * @throws RpcError with UNAVAILABLE if too many verifications are pending, or CANCELLED as soon as the call is.
   */
  async find(
    user: string,
    password: string,
    secrets: readonly Secret[],
    call: LoginCall,
  ): Promise<Secret | null> {
    if (password.length > maxPasswordChars || user.length > replicated.maxUserNameBytes)
      return null;
    // Tokens are too long to guess. They bypass the throttle, so that an attacker can never delay them.
    const token = hashToken(password);
    const tokenSecret = secrets.find(({ cost, hash }) => cost === 0 && isSameMac(hash, token));
    if (tokenSecret !== undefined) return tokenSecret;
    const secret = secrets.find(({ cost }) => cost > 0);
    const host = getPeerHost(call.peer);
    const isValid = await this.#wait(
      this.#verify(user, password, secret ?? this.#decoy, host),
      call,
    );
    if (!isValid || secret === undefined) return null;
    addBounded(this.#knownHosts, host);
    return secret;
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
    if (this.#pendingNewPasswords >= maxPendingNewPasswords) throw tooMany("password changes");
    this.#pendingNewPasswords++;
    const salt = randomBytes(16);
    const hashing = this.#throttle(() => hashPassword(password, salt, passwordCost));
    const hash = await hashing.finally(() => this.#pendingNewPasswords--);
    return { id, salt, hash, cost: passwordCost };
  }

  /**
   * Waits for a verification that several calls may share. A `then` callback can't be removed, so those of canceled
   * calls would pile up. The waiters are therefore kept in a set.
   */
  #wait(verification: Promise<boolean>, call: LoginCall): Promise<boolean> {
    const waiters = this.#waiters.get(verification) ?? this.#createWaiters(verification);
    return new Promise((resolve, reject) => {
      waiters.add(resolve);
      call.notifyOnCancel(() => {
        waiters.delete(resolve);
        reject(canceledError);
      });
    });
  }

  #createWaiters(verification: Promise<boolean>): Waiters {
    const waiters: Waiters = new Set();
    const settle = (): void => waiters.forEach((resolve) => resolve(verification));
    this.#waiters.set(verification, waiters);
    verification.then(settle, settle);
    return waiters;
  }

  #verify(user: string, password: string, secret: Secret, host: string): Promise<boolean> {
    // This check must not depend on the password, or an attacker could test guesses without being throttled.
    if (!this.#hasCapacity(host)) throw tooMany("logins");
    const cacheKey = createHmac("sha256", this.#key)
      .update(JSON.stringify([user, password]))
      .update(secret.hash)
      .digest("base64");
    const queue = this.#queues.get(host) ?? new Map<string, Promise<boolean>>();
    if (queue.size === 0 && this.#cachedLogins.has(cacheKey)) return Promise.resolve(true);
    const pending = queue.get(cacheKey);
    if (pending !== undefined) return pending;
    const compare = (): Promise<boolean> => this.#compare(password, secret, cacheKey);
    const verification = Promise.allSettled(queue.values())
      .then(() => this.#cachedLogins.has(cacheKey) || this.#throttle(compare))
      .finally(() => {
        queue.delete(cacheKey);
        if (queue.size === 0) this.#queues.delete(host);
      });
    this.#queues.set(host, queue.set(cacheKey, verification));
    return verification;
  }

  #hasCapacity(host: string): boolean {
    const queue = this.#queues.get(host);
    if (queue !== undefined) return queue.size < maxPendingPerHost;
    return this.#queues.size < maxPendingHosts || this.#knownHosts.has(host);
  }

  async #compare(
    password: string,
    { salt, hash, cost }: Secret,
    cacheKey: string,
  ): Promise<boolean> {
    // Another host may have logged in with the same credentials in the meantime.
    if (this.#cachedLogins.has(cacheKey)) return true;
    if (!isSameMac(await hashPassword(password, salt, cost), hash)) return false;
    addBounded(this.#cachedLogins, cacheKey);
    return true;
  }

  /** Appends `task` to the hash queue, which pauses afterwards for as long as the task took. */
  #throttle<T>(task: () => Promise<T>): Promise<T> {
    let startedMs = 0;
    const result = this.#lastHash.then(() => {
      startedMs = this.#environment.now();
      return task();
    });
    const pause = (): Promise<void> =>
      delay(this.#environment, this.#environment.now() - startedMs);
    this.#lastHash = result.then(pause, pause);
    return result;
  }
}

/** Adds `item`, evicting the oldest one if the set is full. */
function addBounded(set: Set<string>, item: string): void {
  if (set.add(item).size > maxCacheEntries) set.delete(set.values().next().value!);
}

function tooMany(what: string): RpcError {
  return new RpcError(RpcStatus.UNAVAILABLE, `too many pending ${what}: retry later`);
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
