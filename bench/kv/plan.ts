import { parseArgs } from "node:util";

export type WorkloadKind = "put" | "get";

/** Benchmark parameters for one target. */
export interface Setup {
  readonly connections: number;
  readonly ownConnections: boolean;
  readonly keys: number;
  readonly valueBytes: number;
  readonly warmUpMs: number;
  readonly measureMs: number;
}

export interface Plan extends Setup {
  readonly targets: readonly string[];
  readonly work: readonly WorkloadKind[];
  readonly inFlight: readonly number[];
  /** If not empty, calls are sent at these rates instead (open loop). */
  readonly rates: readonly number[];
  readonly nodes: number;
  readonly rounds: number;
  readonly out: string | null;
}

const help = `usage: npm run bench -- kv [options]

  --targets LIST      any of mprpc-raft, mprpc-raft-tls, etcd, etcd-tls, redis, and
                      etcd-port: mprpc-raft with etcd's API (mprpc-raft)
  --work LIST         workloads: put, get (put,get)
  --in-flight LIST    calls in flight, closed loop (1,16,64,256)
  --rates LIST        calls per second instead, open loop
  --connections N     sockets that the calls share (1)
  --own-connections   one socket per call in flight
  --nodes N           size of a cluster (3)
  --keys N            number of preloaded keys (10000)
  --value-bytes N     size of a value (256)
  --rounds N          number of runs; the table shows medians (1)
  --warm-up S         warm-up seconds (1)
  --seconds S         measured seconds (4)
  --out FILE          writes FILE.json, and FILE.svg with a plot`;

function fail(reason: string): never {
  process.stderr.write(`${reason}\n\n${help}\n`);
  process.exit(2);
}

function list(text: string): string[] {
  return text.split(",").filter((item) => item !== "");
}

function parseNumber(name: string, text: string, least: number): number {
  const value = Number(text);
  if (text === "" || !Number.isFinite(value) || value < least)
    fail(`--${name}: expected a number of at least ${least}, got ${text}`);
  return value;
}

function numbers(name: string, text: string): number[] {
  return list(text).map((item) => parseNumber(name, item, 1));
}

export function parsePlan(argv: readonly string[]): Plan {
  let values;
  try {
    ({ values } = parseArgs({
      args: [...argv],
      options: {
        targets: { type: "string", default: "mprpc-raft" },
        work: { type: "string", default: "put,get" },
        "in-flight": { type: "string", default: "1,16,64,256" },
        rates: { type: "string", default: "" },
        connections: { type: "string", default: "1" },
        "own-connections": { type: "boolean", default: false },
        nodes: { type: "string", default: "3" },
        keys: { type: "string", default: "10000" },
        "value-bytes": { type: "string", default: "256" },
        rounds: { type: "string", default: "1" },
        "warm-up": { type: "string", default: "1" },
        seconds: { type: "string", default: "4" },
        out: { type: "string" },
        help: { type: "boolean", short: "h", default: false },
      },
    }));
  } catch (error) {
    fail((error as Error).message);
  }
  if (values.help) {
    process.stdout.write(`${help}\n`);
    process.exit(0);
  }
  const work = list(values.work);
  const unknown = work.find((item) => item !== "put" && item !== "get");
  if (unknown !== undefined) fail(`--work: unknown workload ${unknown}`);
  return {
    targets: list(values.targets),
    work: work as WorkloadKind[],
    inFlight: numbers("in-flight", values["in-flight"]),
    rates: numbers("rates", values.rates),
    connections: parseNumber("connections", values.connections, 1),
    ownConnections: values["own-connections"],
    nodes: parseNumber("nodes", values.nodes, 1),
    keys: parseNumber("keys", values.keys, 1),
    valueBytes: parseNumber("value-bytes", values["value-bytes"], 1),
    rounds: parseNumber("rounds", values.rounds, 1),
    warmUpMs: parseNumber("warm-up", values["warm-up"], 0) * 1000,
    measureMs: parseNumber("seconds", values.seconds, 0.1) * 1000,
    out: values.out ?? null,
  };
}
