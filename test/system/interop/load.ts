import { Clerk, ClerkError } from "../../../clerk/index.js";
import { eventually } from "../../support/eventually.js";
import type { Address } from "../../support/processCluster.js";
import { CppClerk } from "./cppProcesses.js";

/**
 * Puts new keys sequentially, retrying each put until it is acknowledged. Put i of writer w uses `w.i` as both key and
 * value. Appends are avoided because their semantics differ between C++ and JS nodes.
 */
export abstract class Writer {
  readonly name: string;
  /** Number of acknowledged puts; keys 0 to `acknowledged - 1` must exist. */
  acknowledged = 0;
  protected stopping = false;
  #running: Promise<void> = Promise.resolve();

  protected constructor(name: string) {
    this.name = name;
  }

  /** Returns false if the writer cannot continue. */
  protected abstract put(key: string): Promise<boolean>;
  abstract close(): Promise<void>;

  start(): void {
    this.#running = this.#run();
    // Errors are reported by `stop`.
    this.#running.catch(() => {});
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await this.#running;
  }

  get keys(): string[] {
    return Array.from({ length: this.acknowledged }, (_, i) => `${this.name}.${i}`);
  }

  async #run(): Promise<void> {
    while (!this.stopping && (await this.put(`${this.name}.${this.acknowledged}`)))
      this.acknowledged++;
  }
}

/** An expected exit reason: a FIN terminates a C++ clerk even against an all-C++ cluster. */
const finRule = "a send after the other side's FIN (SIGPIPE)";

/** Delay between the puts of a `ClerkWriter`. */
const pauseMs = 2;

export class ClerkWriter extends Writer {
  readonly #clerk: Clerk;

  constructor(name: string, clerk: Clerk) {
    super(name);
    this.#clerk = clerk;
    this.start();
  }

  /** Creates writers that share one Clerk, each with one put in flight. */
  static together(names: readonly string[], nodes: readonly Address[]): ClerkWriter[] {
    const clerk = new Clerk(nodes, { timeoutMs: 10_000 });
    return names.map((name) => new ClerkWriter(name, clerk));
  }

  protected async put(key: string): Promise<boolean> {
    // Throttle to keep the logs short: they are never compacted, and restarted C++ nodes replay them in full.
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    for (;;) {
      try {
        await this.#clerk.put(key, key);
        return true;
      } catch (error) {
        if (!(error instanceof ClerkError)) throw error;
        if (error.code === "CLOSED") return false;
      }
    }
  }

  close(): Promise<void> {
    return this.#clerk.close();
  }
}

/**
 * Runs C++ clerk processes, one at a time. Each process restarts its request IDs at 1, so C++ nodes discard its first
 * requests as duplicates; it therefore resends its put until it reaches an unused ID.
 */
export class CppWriter extends Writer {
  /** Number of processes terminated by a FIN, which is unavoidable when a node is killed. */
  finExits = 0;
  /** Description of an unexpected process exit, if any. */
  unexpectedExit = "";
  readonly #nodesFile: string;
  #clerk: CppClerk;
  /** High-water mark of the request IDs that any process may have used. */
  #usedId = 0;

  constructor(name: string, nodesFile: string) {
    super(name);
    this.#nodesFile = nodesFile;
    this.#clerk = new CppClerk(nodesFile);
    this.start();
  }

  protected async put(key: string): Promise<boolean> {
    while (!this.stopping) {
      try {
        const { requestId } = await this.#clerk.put(key, key);
        const isNew = requestId > this.#usedId;
        this.#usedId = Math.max(this.#usedId, requestId);
        if (isNew) return true;
      } catch {
        this.#usedId++;
        if (!(await this.#replace())) return false;
      }
    }
    return false;
  }

  async close(): Promise<void> {
    await this.#clerk.kill();
  }

  async #replace(): Promise<boolean> {
    const { rule, code, signal } = await this.#clerk.exited;
    if (rule !== finRule) {
      this.unexpectedExit = `${rule} ${code} ${signal}`;
      return false;
    }
    this.finExits++;
    this.#clerk = new CppClerk(this.#nodesFile);
    return true;
  }
}

export class Load {
  readonly writers: readonly Writer[];

  constructor(writers: readonly Writer[]) {
    this.writers = writers;
  }

  get acknowledged(): number {
    return this.writers.reduce((sum, { acknowledged }) => sum + acknowledged, 0);
  }

  get keys(): string[] {
    return this.writers.flatMap(({ keys }) => keys);
  }

  /** Waits until `count` more puts are acknowledged. */
  async more(count: number): Promise<void> {
    const until = this.acknowledged + count;
    await eventually(`${count} more puts`, async () => this.acknowledged >= until);
  }

  async stop(): Promise<void> {
    await Promise.all(this.writers.map((writer) => writer.stop()));
  }

  async close(): Promise<void> {
    await Promise.all(this.writers.map((writer) => writer.close()));
  }
}
