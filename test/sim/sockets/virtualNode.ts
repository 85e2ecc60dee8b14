import dns from "node:dns";
import { EventEmitter } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import net from "node:net";
import { promiseHooks } from "node:v8";
import { tick } from "../../../lib/tick.js";
import { scheduler } from "../../../rpc/connection/threadScheduler.js";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import { toEndpoint, port, type SimProcess, type SimSocket, type SimTcp } from "./simTcp.js";
import { VirtualTicks } from "./virtualTicks.js";

/** Nonzero, because some code uses a timestamp of 0 to mean "never". */
const startedAtMs = 1_000;

/** The handle returned by the virtual `setTimeout`. */
class VirtualTimer {
  readonly cancel: () => void;

  constructor(cancel: () => void) {
    this.cancel = cancel;
  }

  ref(): this {
    return this;
  }

  unref(): this {
    return this;
  }
}

/** Each `then` and `await` creates a promise, and this property of it names the process that is waiting. */
const owner = Symbol("owner");
type OwnedPromise = Promise<unknown> & { [owner]?: SimProcess | null };

/** The methods that add a task to a queue. Each real process has its own queues, but simulated processes share them. */
const sharedQueues = [
  [tick, "work"],
  [tick, "flush"],
  [tick, "late"],
  [scheduler, "defer"],
  [scheduler, "wait"],
] as const;

let lookups = 0;

const real = {
  setTimeout: globalThis.setTimeout,
  clearTimeout: globalThis.clearTimeout,
  random: Math.random,
  connect: net.connect,
  createServer: net.createServer,
};

/**
 * Replaces Node.js timers and sockets during a run, so that the real RPC layer runs in virtual time.
 *
 * Each socket, timer and other deferred task is owned by the simulated process that was running when it was created,
 * and a task runs as its owner. Otherwise a client could continue as a server after an `await`, and lose the sockets
 * that it opens from then on when that server crashes.
 */
export class VirtualNode extends VirtualTicks {
  readonly #clock: VirtualClock;
  readonly tcp: SimTcp;
  /** How long DNS takes to resolve the name of each endpoint, if it is slow. */
  readonly lookupMs = new Map<number, number>();
  readonly #prng: Prng;
  #stopTrackingOwners: (() => void) | undefined;

  constructor(clock: VirtualClock, tcp: SimTcp, prng: Prng) {
    super();
    this.#clock = clock;
    this.tcp = tcp;
    this.#prng = prng;
  }

  override install(): void {
    scheduler.resetBudget();
    const setTimer = (task: (...args: unknown[]) => void, ms = 0, ...args: unknown[]) =>
      new VirtualTimer(this.#after(Math.max(1, ms), () => task(...args)));
    Object.assign(globalThis, {
      setTimeout: setTimer,
      clearTimeout: (timer: unknown) => {
        if (timer instanceof VirtualTimer) timer.cancel();
        else real.clearTimeout(timer as NodeJS.Timeout);
      },
    });
    super.install();
    this.#stopTrackingOwners = this.#trackOwners();
    Math.random = this.#prng.float;
    performance.now = () => startedAtMs + this.#clock.now;
    Object.assign(net, {
      connect: ({ host, lookup }: { host: string; lookup: net.LookupFunction }) =>
        this.tcp.connect(this.#process, toEndpoint(host), (done) =>
          this.#lookUp(host, lookup, done),
        ),
      createServer: () => new VirtualServer(this.tcp, this.#process),
    });
    syncBuiltinESMExports();
  }

  override uninstall(): void {
    scheduler.resetBudget();
    const { setTimeout, clearTimeout, random, connect, createServer } = real;
    Object.assign(globalThis, { setTimeout, clearTimeout });
    super.uninstall();
    this.#stopTrackingOwners?.();
    Math.random = random;
    Reflect.deleteProperty(performance, "now");
    Object.assign(net, { connect, createServer });
    syncBuiltinESMExports();
  }

  /**
   * Makes promise callbacks and queued tasks run as their owners, until the returned function is called.
   * `AsyncLocalStorage` can't do this, because `inBackground` leaves its context.
   */
  #trackOwners(): () => void {
    const removeHook = promiseHooks.createHook({
      init: (promise: OwnedPromise) => (promise[owner] = this.running),
      before: (promise: OwnedPromise) => (this.running = promise[owner] ?? this.running),
    });
    for (const [queue, method] of sharedQueues) {
      const add = Reflect.get(queue, method).bind(queue);
      Reflect.set(queue, method, (task: () => void, ...rest: unknown[]) =>
        add(this.bind(task), ...rest),
      );
    }
    return () => {
      removeHook();
      for (const [queue, method] of sharedQueues) Reflect.deleteProperty(queue, method);
    };
  }

  /** Lets the real resolver query a simulated DNS server. */
  #lookUp(host: string, lookup: net.LookupFunction, done: () => void): void {
    const ms = this.lookupMs.get(toEndpoint(host));
    if (ms === undefined) return done();
    const response = new Promise((resolve) => this.#after(ms, () => resolve(["10.0.0.1"])));
    const { Resolver } = dns.promises;
    Object.assign(dns.promises, {
      Resolver: class {
        resolve4 = () => response;
        resolve6 = async () => [];
        cancel(): void {}
      },
    });
    // Simulated processes must not share a pending lookup.
    lookup(`${host}.${lookups++}.`, {}, done);
    Object.assign(dns.promises, { Resolver });
  }

  get #process(): SimProcess {
    if (this.running === null) throw new Error("no simulated process is running");
    return this.running;
  }

  #after(ms: number, task: () => void): () => void {
    const process = this.#process;
    return this.#clock.after(ms, () => process.run(task));
  }
}

/** The part of Node's `Server` that `RpcProvider` uses. */
class VirtualServer extends EventEmitter {
  listening = false;
  readonly #tcp: SimTcp;
  readonly #process: SimProcess;

  constructor(tcp: SimTcp, process: SimProcess) {
    super();
    this.#tcp = tcp;
    this.#process = process;
  }

  listen(): this {
    this.listening = true;
    this.#tcp.listen(this.#process, (socket: SimSocket) => this.emit("connection", socket));
    process.nextTick(() => this.emit("listening"));
    return this;
  }

  address(): { address: string; port: number } {
    return { address: "", port };
  }

  close(onClosed: () => void): this {
    this.listening = false;
    this.#tcp.stopListening(this.#process.endpoint);
    process.nextTick(onClosed);
    return this;
  }
}
