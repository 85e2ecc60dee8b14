import type { Logger } from "../../lib/logger.js";

/** Minimum interval between audit log lines about denied requests of the same user. */
const quietMs = 5_000;
const maxUsers = 10_000;

interface Told {
  readonly atMs: number;
  suppressed: number;
}

/** Logs administrative changes, failed logins and denied requests. Keys and secrets are never logged. */
export class Audit {
  readonly #log: Logger;
  readonly #now: () => number;
  readonly #told = new Map<string, Told>();

  constructor(log: Logger, now: () => number) {
    this.#log = log;
    this.#now = now;
  }

  changed(fields: object, text: string): void {
    this.#log.info({ audit: "change", ...fields }, text);
  }

  /** @param user empty for an unknown user, because the client may have sent a password as the user name. */
  refused(
    audit: "login" | "denied",
    fields: { readonly user: string; readonly peer: string; readonly method: string },
    text: string,
  ): void {
    const name = `${audit} ${fields.user}`;
    const atMs = this.#now();
    const told = this.#told.get(name);
    if (told !== undefined && atMs - told.atMs < quietMs) {
      told.suppressed++;
      return;
    }
    if (this.#told.size >= maxUsers) this.#told.clear();
    this.#told.set(name, { atMs, suppressed: 0 });
    const suppressed = told?.suppressed ?? 0;
    this.#log.warn({ audit, ...fields, ...(suppressed > 0 && { suppressed }) }, text);
  }
}
