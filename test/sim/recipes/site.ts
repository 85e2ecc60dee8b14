import assert from "node:assert/strict";
import { Queue, type Job, type WorkOptions } from "../../../clerk/recipes/index.js";
import { getErrorCode } from "../../../lib/errors.js";
import type { ServerCluster } from "../servers/servers.js";
import type { AppProcess } from "./appProcess.js";
import { runScenario, type ScenarioOptions } from "./scenario.js";

export const maxDataBytes = 131_072;

interface Start {
  readonly atMs: number;
  readonly id: string;
  readonly attempt: number;
}

/** A queue with its operator and workers, and what they have observed. */
export class Site {
  readonly cluster: ServerCluster;
  readonly operator: AppProcess;
  readonly workers: readonly AppProcess[];
  readonly queue: Queue<string>;
  readonly starts: Start[] = [];
  /** The worker and the code of each reported error. */
  readonly errors: string[] = [];
  readonly #running: { stop(): Promise<void> }[] = [];

  constructor(cluster: ServerCluster, [operator, ...workers]: readonly AppProcess[]) {
    this.cluster = cluster;
    this.operator = operator!;
    this.workers = workers;
    this.queue = new Queue(this.operator.clerk, "q");
  }

  async enqueue(count: number): Promise<void> {
    await Promise.all(Array.from({ length: count }, () => this.queue.enqueue("")));
  }

  work(options: WorkOptions, onStart?: (app: AppProcess) => unknown, apps = this.workers): void {
    for (const app of apps) {
      const handle = ({ id, attempt }: Job<string>): unknown => {
        this.starts.push({ atMs: this.cluster.clock.now, id, attempt });
        return onStart?.(app);
      };
      const onError = ({ cause }: Error): void =>
        void this.errors.push(`${app.name} ${getErrorCode(cause)}`);
      const queue = new Queue<string>(app.clerk, "q");
      app.run(() => this.#running.push(queue.work(handle, { ...options, onError })));
    }
  }

  /** Starts the workers, and waits until all of them are registered and idle. */
  async startIdle(options: WorkOptions, onStart?: (app: AppProcess) => unknown): Promise<void> {
    this.work(options, onStart);
    await this.operator.sleep(100);
  }

  async stopWorkers(): Promise<void> {
    await Promise.all(this.#running.splice(0).map((worker) => worker.stop()));
  }

  async waitForStarts(count: number): Promise<void> {
    while (this.starts.length < count) await this.operator.sleep(100);
  }

  async fillStore(): Promise<void> {
    await this.operator.clerk.put("filler", "x".repeat(maxDataBytes));
    await assert.rejects(this.operator.clerk.put("more", "x"), { code: "STORE_FULL" });
  }

  /** Calls `stall` when the next claim has been stored, and its job has not started yet. */
  stallNextClaim(stall: () => void): void {
    // The reply takes half a round trip, and a watch would be no faster.
    const { cluster, operator } = this;
    const committed = cluster.invariants.commitIndex;
    operator.spawn(async () => {
      while (cluster.invariants.commitIndex === committed) await operator.sleep(0.25);
      stall();
    });
  }

  /** The largest number of starts in any interval of `intervalMs`. */
  countDensest(intervalMs: number): number {
    const timesMs = this.starts.map(({ atMs }) => atMs);
    const countFrom = (fromMs: number): number =>
      timesMs.filter((ms) => ms >= fromMs && ms < fromMs + intervalMs).length;
    return Math.max(...timesMs.map(countFrom));
  }

  /** The longest time between two starts. */
  get longestGapMs(): number {
    return Math.max(...this.starts.slice(1).map(({ atMs }, at) => atMs - this.starts[at]!.atMs));
  }
}

export function runSite(
  { workers, ...options }: Omit<ScenarioOptions, "apps"> & { workers: number },
  script: (site: Site) => Promise<void>,
): Promise<void> {
  return runScenario({ ...options, apps: workers + 1 }, (...parts) => script(new Site(...parts)));
}
