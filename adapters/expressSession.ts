import session, { type SessionData } from "express-session";
import { json, type Clerk, type Key, type Namespace } from "../clerk/index.js";
import { deleteAll } from "../clerk/deleteAll.js";
import { checkOptions, checkWhole } from "../clerk/errors.js";
import type { OptionNames } from "../lib/optionNames.js";

export interface ClerkStoreOptions {
  /** What the keys of all sessions begin with. Default: `session/`. */
  readonly prefix?: Key | undefined;
  /** How long a session lives after its last request when its cookie has no `maxAge`. Default: a day. */
  readonly ttlMs?: number | undefined;
}

type Done = (error?: unknown) => void;
type Sessions = Record<string, SessionData>;

const optionNames: OptionNames<ClerkStoreOptions> = { prefix: true, ttlMs: true };
const dayMs = 24 * 60 * 60 * 1000;

/**
 * Keeps the sessions of [express-session](https://github.com/expressjs/session) in a cluster, so that
 * several web servers share them.
 *
 *     app.use(session({ store: new ClerkStore(clerk), secret, resave: false, saveUninitialized: false }));
 *
 * The cluster deletes expired sessions by itself.
 */
export class ClerkStore extends session.Store {
  readonly #sessions: Namespace<SessionData, SessionData>;
  readonly #ttlMs: number;

  /** @throws ClerkError INVALID_ARGUMENT for an option that is unknown or out of range. */
  constructor(clerk: Clerk, options: ClerkStoreOptions = {}) {
    super();
    checkOptions("ClerkStore", options, optionNames);
    const { prefix = "session/", ttlMs = dayMs } = options;
    checkWhole(ttlMs, 1, "ttlMs");
    this.#sessions = clerk.namespace(prefix).withCodec(json<SessionData>());
    this.#ttlMs = ttlMs;
  }

  override get(id: string, done: (error: unknown, found?: SessionData | null) => void): void {
    answer(this.#sessions.get(id), (error, found) =>
      done(error, found && this.#ttlOf(found) > 0 ? found : null),
    );
  }

  override set(id: string, data: SessionData, done?: Done): void {
    const ttlMs = this.#ttlOf(data);
    if (ttlMs > 0) return answer(this.#sessions.put(id, data, { ttlMs }), done);
    // The application has expired the cookie on purpose.
    if ((data.cookie.originalMaxAge ?? 0) <= 0) return this.destroy(id, done);
    // The request has outlasted its copy of the cookie, but other requests may have renewed the session.
    answer(
      this.#sessions.update(id, (stored) => stored && { ...data, cookie: stored.cookie }),
      done,
    );
  }

  /** Stores only the cookie, so that data that another request has saved meanwhile is kept. */
  override touch(id: string, data: SessionData, done?: Done): void {
    const ttlMs = this.#ttlOf(data);
    if (ttlMs <= 0) this.destroy(id, done);
    else answer(this.#renew(id, data, ttlMs), done);
  }

  override destroy(id: string, done?: Done): void {
    answer(this.#sessions.delete(id), done);
  }

  override clear(done?: Done): void {
    answer(deleteAll(this.#sessions, { prefix: "" }), done);
  }

  override length(done: (error: unknown, length?: number) => void): void {
    answer(this.#sessions.count({ prefix: "" }), done);
  }

  override all(done: (error: unknown, sessions?: Sessions) => void): void {
    answer(this.#readAll(), done);
  }

  async #renew(id: string, { cookie }: SessionData, ttlMs: number): Promise<void> {
    const entry = await this.#sessions.getEntry(id);
    if (entry === undefined) return;
    // A failed check needs no retry: the concurrent write would have overwritten this one, had it come later.
    await this.#sessions
      .transaction()
      .check(id, entry.revision)
      .put(id, { ...entry.value, cookie }, { ttlMs })
      .commit();
  }

  /** Omits malformed sessions; `get` reports them. */
  async #readAll(): Promise<Sessions> {
    const entries = await this.#sessions.list({ prefix: "" }).toArray();
    const live = entries.filter((entry) => !entry.error && this.#ttlOf(entry.value) > 0);
    return Object.fromEntries(live.map(({ key, value }) => [key, value]));
  }

  /** Not positive once the cookie has expired. The cluster may delete the key a little later. */
  #ttlOf(data: Partial<SessionData> | null): number {
    const expires = data?.cookie?.expires;
    // The expiry date of a session that was read from JSON is a string.
    return expires ? new Date(expires).getTime() - Date.now() : this.#ttlMs;
  }
}

/** Calls `done` outside of the promise, where an error that it throws is not swallowed. */
function answer<Result>(
  result: Promise<Result>,
  done: ((error: unknown, result?: Result) => void) | undefined,
): void {
  result.then(
    (value) => process.nextTick(() => done?.(null, value)),
    (error: unknown) => process.nextTick(() => done?.(error)),
  );
}
