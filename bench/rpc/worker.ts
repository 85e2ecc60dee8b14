/** A benchmark child process: either a server, or a client that generates load on request. */
import { load, type LoadResult } from "./load.js";
import { isKind, peers, type Kind } from "./peers.js";

export interface LoadRequest {
  readonly port: number;
  readonly inFlight: number;
  readonly payloadBytes: number;
  readonly warmUpMs: number;
  readonly durationMs: number;
}

/** Requests a server's CPU time. */
export interface CpuRequest {
  readonly cpu: true;
}

export type WorkerRequest = LoadRequest | CpuRequest;

function respond(message: unknown): void {
  process.send!(message);
}

async function runLoad(kind: Kind, order: LoadRequest): Promise<LoadResult> {
  const payload = Buffer.alloc(order.payloadBytes, "mprpc");
  const caller = await peers[kind].connect(order.port, payload);
  await load(caller, order.inFlight, order.warmUpMs);
  respond("warm");
  const result = await load(caller, order.inFlight, order.durationMs);
  caller.close();
  return result;
}

const [role, kind = ""] = process.argv.slice(2);
if (!isKind(kind)) throw new Error(`unknown implementation ${kind}`);
process.on("disconnect", () => process.exit());
process.on("message", (order: WorkerRequest) => {
  if ("cpu" in order) respond(process.cpuUsage());
  else void runLoad(kind, order).then(respond);
});
if (role === "server") respond(await peers[kind].serve());
else respond("ready");
