/** A worker thread that reads single keys while the main thread scans large ranges. */
import { parentPort, workerData } from "node:worker_threads";
import { formatKey } from "../kv/keys.js";
import { openLoop, type LoadTimes } from "../kv/load.js";
import { connectTo } from "./connect.js";

export interface GetterData extends LoadTimes {
  readonly store: string;
  readonly address: string;
  readonly keys: number;
}

const getsPerSecond = 200;

const { store, address, keys, ...times } = workerData as GetterData;
const client = connectTo(store, address);
const result = await openLoop((n) => client.get(formatKey(n % keys)), getsPerSecond, times);
parentPort!.postMessage(result, []);
await client.close();
