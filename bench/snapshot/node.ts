/**
 * The node process started by `main.ts`. It monitors its event-loop delay and takes snapshots on request. Usage:
 * node.js CONFIG_FILE ID DATA_DIR
 */
import { monitorEventLoopDelay, PerformanceObserver } from "node:perf_hooks";
import { startKvNode } from "../../kvserver/kvNode.js";
import { readSettings } from "../../kvserver/settings.js";
import { silentLogger } from "../../lib/logger.js";
import { MprpcConfig } from "../../config/index.js";
import { createBootstrap } from "../../cluster/node/nodeBootstrap.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { snapshotState } from "../../kvserver/state/stateSnapshot.js";
import type { KvStateMachine } from "../../kvserver/state/stateMachine.js";
import type { NodeCommand, Report } from "./messages.js";

/** Sampling interval of the event-loop delay monitor. Reported delays include the rest of an interval. */
const resolutionMs = 1;
/** The defaults of `KvOptions`. */
const trailing = 10_000;

const [configPath = "", id = "0", dataDir = ""] = process.argv.slice(2);
const configFile = MprpcConfig.loadFile(configPath);
const node = await startKvNode({
  bootstrap: createBootstrap(configFile, Number(id)),
  dataDir,
  newNode: "join",
  clusterKey: await ClusterKey.loadOrCreate(`${dataDir}/cluster.key`),
  settings: readSettings(configFile),
  log: silentLogger,
  version: "",
});

const applied: { index: number; machine: KvStateMachine | null } = { index: 0, machine: null };
node.server.onApplied = (index, machine) => {
  applied.index = index;
  applied.machine = machine;
};

const delays = monitorEventLoopDelay({ resolution: resolutionMs });
delays.enable();
let maxGc = 0;
new PerformanceObserver((list) => {
  for (const { duration } of list.getEntries()) maxGc = Math.max(maxGc, duration);
}).observe({ entryTypes: ["gc"] });
const wanted = { snapshots: false };
let snapshots = 0;
let snapshotMs = 0;

async function takeSnapshots(): Promise<void> {
  while (wanted.snapshots && applied.machine !== null) {
    const startedAt = performance.now();
    const snapshot = snapshotState(applied.machine);
    try {
      if (!(await node.raft.snapshot(applied.index, snapshot, trailing))) return;
    } finally {
      snapshot.close();
    }
    snapshots++;
    snapshotMs += performance.now() - startedAt;
  }
}

function delayMs(nanoseconds: number): number {
  return Math.max(0, nanoseconds / 1e6 - resolutionMs);
}

function report(): Report {
  return {
    delayP50: delayMs(delays.percentile(50)),
    delayP99: delayMs(delays.percentile(99)),
    maxDelay: delayMs(delays.max),
    maxGc,
    snapshots,
    snapshotMs: snapshots === 0 ? 0 : snapshotMs / snapshots,
  };
}

function reset(): void {
  delays.reset();
  maxGc = 0;
  snapshots = 0;
  snapshotMs = 0;
}

process.on("message", (order: NodeCommand) => {
  if (order.kind === "reset") reset();
  else if (order.kind === "report") process.send!(report());
  else {
    wanted.snapshots = order.on;
    void takeSnapshots();
  }
});
process.on("disconnect", () => process.exit());
