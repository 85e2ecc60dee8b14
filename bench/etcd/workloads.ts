import type { Endpoints } from "./benchmarkTool.js";

export interface Workload {
  /** The number after the comma is the number of clients. */
  readonly name: string;
  readonly at: Endpoints;
  /** Arguments of etcd's `benchmark` program. */
  readonly args: string;
}

/** Number of keys below `r/`, which the range workloads read. */
export const rangeKeys = 5_000;
export const valueBytes = 256;

const values = `--val-size ${valueBytes} --key-space-size 20000`;
const lonePuts = `put --total 2000 ${values}`;
const manyPuts = `--conns 16 --clients 256 put --total 30000 ${values}`;
const prefix = "--conns 8 --clients 8 range r/ --prefix";
const contended = "--conns 8 --clients 16 stm --keys 1 --txn-wr-percent 100 --total 500";

/** The first load of a new cluster, before V8 has compiled anything. */
export const coldPuts: Workload = { name: "cold put at leader, 256", at: "leader", args: manyPuts };
export const manyGets: Workload = {
  name: "get, 256",
  at: "all",
  args: "--conns 16 --clients 256 range x --total 40000",
};

export const workloads: readonly Workload[] = [
  { name: "put at leader, 1", at: "leader", args: lonePuts },
  { name: "put at follower, 1", at: "follower", args: lonePuts },
  { name: "put at leader, 256", at: "leader", args: manyPuts },
  { name: "put at all nodes, 256", at: "all", args: manyPuts },
  {
    name: "put of 100 kB, 16",
    at: "leader",
    args: "--conns 4 --clients 16 put --total 1000 --val-size 100000 --key-space-size 200 --key-size 12",
  },
  {
    name: "Txn of 16 puts, 64",
    at: "all",
    args: `--conns 8 --clients 64 txn-put --total 5000 --txn-ops 16 ${values}`,
  },
  { name: "get at leader, 1", at: "leader", args: "range x --total 4000" },
  manyGets,
  { name: "page of 500 keys, 8", at: "all", args: `${prefix} --limit 500 --total 1500` },
  { name: "count of 5,000 keys, 8", at: "all", args: `${prefix} --count-only --total 3000` },
  {
    name: "STM on 1,000 keys, 32",
    at: "all",
    args: "--conns 8 --clients 32 stm --keys 1000 --keys-per-txn 4 --isolation s --total 3000",
  },
  { name: "STM on one key, 16", at: "all", args: `${contended} --isolation s` },
  { name: "Lock RPC, 16", at: "all", args: `${contended} --stm-locker lock-rpc` },
  {
    name: "keepalive, 64",
    at: "all",
    args: "--conns 8 --clients 64 lease-keepalive --total 15000",
  },
  {
    name: "events to 1,000 watchers",
    at: "all",
    args: "--conns 10 --clients 10 watch --put-total 300",
  },
];
