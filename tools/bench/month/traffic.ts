/** Visitors who arrive at a fixed rate, however slowly the shop responds, and who never retry a request. */

import { randomInt, randomUUID } from "node:crypto";
import { getErrorMessage } from "../../../lib/errors.js";
import type { Instance, Site } from "./site.js";

export const visitsPerSecond = 40;
const visitorCount = 200;
const patienceMs = 10_000;
const jobSampleIntervalMs = 500;

/** A request and its outcome. The times are those of `Date.now()`. */
export interface Exchange {
  readonly startMs: number;
  readonly endMs: number;
  /** Undefined if no instance was serving. */
  readonly instance: Instance | undefined;
  readonly error: string | undefined;
}

interface Visitor {
  readonly name: string;
  readonly cookie: string;
}

export class Traffic {
  readonly exchanges: Exchange[] = [];
  readonly confirmedOrders: string[] = [];
  readonly oldestJobs: { readonly atMs: number; readonly ageMs: number }[] = [];
  lostLogins = 0;
  readonly #site: Site;
  readonly #visitors: Visitor[] = [];
  readonly #pending = new Set<Promise<void>>();
  readonly #timers: NodeJS.Timeout[];

  constructor(site: Site) {
    this.#site = site;
    const repeat = (intervalMs: number, action: () => Promise<void>) =>
      setInterval(() => {
        const done = action().finally(() => this.#pending.delete(done));
        this.#pending.add(done);
      }, intervalMs);
    this.#timers = [
      repeat(1_000 / visitsPerSecond, () => this.#visit()),
      repeat(jobSampleIntervalMs, () => this.#sampleJobs()),
    ];
  }

  async stop(): Promise<void> {
    for (const timer of this.#timers) clearInterval(timer);
    await Promise.all(this.#pending);
  }

  /** Of ten visits, one is a login, two are orders, and the rest are page views. */
  async #visit(): Promise<void> {
    const [slot, kind] = [randomInt(visitorCount), randomInt(10)];
    const visitor = this.#visitors[slot];
    if (visitor === undefined || kind === 0) await this.#logIn(slot);
    else if (kind <= 2) await this.#order(visitor);
    else await this.#send(visitor, "GET", "/account");
  }

  async #logIn(slot: number): Promise<void> {
    const name = randomUUID();
    const headers = await this.#send({ name, cookie: "" }, "POST", "/login");
    if (headers === undefined) return;
    const visitor = { name, cookie: headers.get("set-cookie")!.split(";")[0]! };
    this.#visitors[slot] = visitor;
    await this.#send(visitor, "GET", headers.get("location")!);
  }

  async #order(visitor: Visitor): Promise<void> {
    const order = randomUUID();
    if (await this.#send(visitor, "POST", `/orders/${order}`)) this.confirmedOrders.push(order);
  }

  /** Records the exchange. Returns the headers of the response, or undefined if the request has failed. */
  async #send(
    { name, cookie }: Visitor,
    method: string,
    route: string,
  ): Promise<Headers | undefined> {
    const [startMs, instance] = [Date.now(), this.#site.pick()];
    let error: string | undefined;
    try {
      if (instance === undefined) throw new Error("no instance is serving");
      const response = await fetch(instance.url + route, {
        method,
        headers: { visitor: name, cookie },
        redirect: "manual",
        signal: AbortSignal.timeout(patienceMs),
      });
      if (response.status === 401) this.lostLogins++;
      const body = await response.text();
      if (response.status >= 400) throw new Error(body);
      return response.headers;
    } catch (thrown) {
      error = getErrorMessage(thrown);
      return undefined;
    } finally {
      this.exchanges.push({ startMs, endMs: Date.now(), instance, error });
    }
  }

  async #sampleJobs(): Promise<void> {
    // An outage leaves a gap in the samples.
    const ageMs = await this.#site.call<number>("GET", "/oldest-job").catch(() => undefined);
    if (ageMs !== undefined) this.oldestJobs.push({ atMs: Date.now(), ageMs });
  }
}
