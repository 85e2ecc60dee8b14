/** A worker thread that measures the latency from each put to the delivery of its watch event. */
import { parentPort, workerData } from "node:worker_threads";
import { LatencyRecorder, type Latency } from "../kv/latency.js";
import { monotonicMs } from "./sentTime.js";
import { openWatches } from "./watchClients.js";

export interface WatcherData {
  readonly store: string;
  readonly address: string;
  readonly watchers: number;
  readonly prefix: string;
}

/** Delivery statistics, reported after the main thread has sent the expected event count. */
export interface DeliveryReport extends Latency {
  readonly missing: number;
}

/** Events not delivered within this time count as lost. */
const deliveryTimeoutMs = 20_000;

const { store, address, watchers, prefix } = workerData as WatcherData;
const watches = openWatches(store, address, watchers, prefix);
const recorder = new LatencyRecorder();
let begun = 0;
let expected = Infinity;

function finish(): void {
  const delivered: DeliveryReport = { missing: expected - recorder.count, ...recorder.summary() };
  parentPort!.postMessage(delivered, []);
  watches.close();
  parentPort!.close();
}

watches.onTimes = (times) => {
  if (times.length === 0 && begun < watchers && ++begun === watchers)
    parentPort!.postMessage("ready", []);
  const nowMs = monotonicMs();
  for (const sentMs of times) if (sentMs > 0) recorder.add(nowMs - sentMs);
  if (recorder.count >= expected) finish();
};
parentPort!.on("message", (count: number) => {
  expected = count;
  if (recorder.count >= expected) finish();
  else setTimeout(finish, deliveryTimeoutMs).unref();
});
