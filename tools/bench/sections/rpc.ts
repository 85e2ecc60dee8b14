/** Compares echo calls across RPC implementations. Each client and each server has its own process. */

import { fork, type ChildProcess } from "node:child_process";
import { peers } from "../rpc/peers.js";
import type { LoadRequest } from "../rpc/worker.js";
import { receiveMessage, supervise } from "../support/processes.js";
import { measureRounds, type Plan, type Row, type Sample } from "../support/results.js";

const durationMs = 1_000;

const workloads = [
  { name: "64 B, 1 in flight", payloadBytes: 64, inFlight: 1 },
  { name: "64 B, 16 in flight", payloadBytes: 64, inFlight: 16 },
  { name: "64 B, 256 in flight", payloadBytes: 64, inFlight: 256 },
  { name: "16 KiB, 16 in flight", payloadBytes: 16_384, inFlight: 16 },
];

interface Pair {
  readonly name: string;
  run(workload: (typeof workloads)[number]): Promise<Sample>;
}

async function startPair(name: string, scale: number): Promise<Pair> {
  const start = (role: string): ChildProcess =>
    supervise(fork(new URL("../rpc/worker.js", import.meta.url), [role, name]));
  const [server, client] = [start("server"), start("client")];
  const [port] = await Promise.all([receiveMessage<number>(server), receiveMessage(client)]);
  const common = { port, pids: [server.pid!], durationMs: durationMs * scale };
  return {
    name,
    run(workload) {
      client.send({ ...common, ...workload } satisfies LoadRequest);
      return receiveMessage(client);
    },
  };
}

export async function measure(plan: Plan): Promise<Row[]> {
  const pairs: Pair[] = [];
  for (const name of Object.keys(peers)) pairs.push(await startPair(name, plan.scale));
  for (const pair of pairs) for (const workload of workloads) await pair.run(workload);
  const rows: Row[] = [];
  for (const workload of workloads)
    rows.push(await measureRounds(workload.name, pairs, plan.rounds, (pair) => pair.run(workload)));
  return rows;
}
