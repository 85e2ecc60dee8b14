import { ClerkError, type Clerk } from "../../../clerk/index.js";
import { bytes } from "../../../clerk/values/codecs.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { callPauseMs, eventually } from "../../support/eventually.js";
import {
  assertLinearizable,
  HistoryRecorder,
  type OperationHandle,
} from "../../support/linearizability/index.js";
import type { ProcessCluster } from "../../support/processCluster.js";

/** Gives each workload fresh keys, because the checker assumes that keys are initially absent. */
let workloads = 0;

/** Runs Clerks that issue sequential puts, appends and gets on a few shared keys until `finish` is called. */
export class Workload {
  /** Operations that succeeded. */
  completed = 0;
  readonly #name = ++workloads;
  readonly #recorder = new HistoryRecorder();
  readonly #drawTo: string;
  readonly #keys: number;
  readonly #clerks: Clerk[];
  readonly #loads: BackgroundLoad[];

  constructor(cluster: ProcessCluster, { clients, keys }: { clients: number; keys: number }) {
    this.#drawTo = `${cluster.dir}-history.html`;
    this.#keys = keys;
    this.#clerks = Array.from({ length: clients }, () => cluster.clerk({ timeoutMs: 10_000 }));
    this.#loads = this.#clerks.map(
      (clerk, client) => new BackgroundLoad((step) => this.#step(clerk, client, step), callPauseMs),
    );
    cluster.defer(() => Promise.allSettled(this.#loads.map((load) => load.stop())));
  }

  /** Waits until `count` more operations have succeeded. */
  async more(count: number, what = "more operations"): Promise<void> {
    const goal = this.completed + count;
    await eventually(what, async () => this.completed >= goal);
  }

  /** Stops the clients, and asserts that their history is linearizable. */
  async finish(): Promise<void> {
    await Promise.all(this.#loads.map((load) => load.stop()));
    await Promise.all(this.#clerks.map((clerk) => clerk.close()));
    assertLinearizable(this.#recorder.operations(), { drawTo: this.#drawTo });
  }

  async #step(clerk: Clerk, client: number, step: number): Promise<void> {
    const key = Buffer.from(`${this.#name}.${(client * 7 + step) % this.#keys}`);
    const value = Buffer.from(`${client}.${step};`);
    const kind = (["append", "get", "put", "get"] as const)[step % 4]!;
    const who = { client: `${client}`, key };
    const handle =
      kind === "get"
        ? this.#recorder.begin({ ...who, kind })
        : this.#recorder.begin({ ...who, kind, value });
    try {
      if (kind === "get") handle.ok(await clerk.withCodec(bytes).get(key));
      else {
        await (kind === "put" ? clerk.put(key, value) : clerk.append(key, value));
        handle.ok();
      }
      this.completed++;
    } catch (error) {
      endFailed(handle, error);
    }
  }
}

function endFailed(handle: OperationHandle, error: unknown): void {
  if (!(error instanceof ClerkError)) throw error;
  if (error.mayHaveHappened) handle.unknown();
  else handle.failed();
}
