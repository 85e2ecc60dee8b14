import type { Logger } from "../../lib/logger.js";

/** Minimum interval between audit log lines about denied requests of the same user. */
const minIntervalMs = 5_000;
const maxUsers = 10_000;

interface LastLogged {
  readonly atMs: number;
  suppressed: number;
}

/** Logs administrative changes, failed logins and denied requests. Keys and secrets are never logged. */
export class Audit {
  readonly #log: Logger;
  readonly #now: () => number;
  readonly #lastLogged = new Map<string, LastLogged>();

  constructor(log: Logger, now: () => number) {
    this.#log = log;
    this.#now = now;
  }

  changed(fields: object, text: string): void {
    this.#log.info({ audit: "change", ...fields }, text);
  }

  /** @param user empty for an unknown user, because the client may have sent a password as the user name. */
  denied(
    audit: "login" | "denied",
    fields: { readonly user: string; readonly peer: string; readonly method: string },
    text: string,
  ): void {
    const name = `${audit} ${fields.user}`;
    const atMs = this.#now();
    const lastLogged = this.#lastLogged.get(name);
    if (lastLogged !== undefined && atMs - lastLogged.atMs < minIntervalMs) {
      lastLogged.suppressed++;
      return;
    }
    if (this.#lastLogged.size >= maxUsers) this.#lastLogged.clear();
    this.#lastLogged.set(name, { atMs, suppressed: 0 });
    const suppressed = lastLogged?.suppressed ?? 0;
    this.#log.warn({ audit, ...fields, ...(suppressed > 0 && { suppressed }) }, text);
  }
}
