import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { readlinkSync } from "node:fs";
import { networkInterfaces } from "node:os";

const bridge = "br0";
const port = 29016;
const unusedMac = "02:00:00:00:ff:ff";
const getHost = (id: number): string => `10.99.0.${10 + id}`;
const getMac = (id: number): string => `02:00:00:00:00:${(16 + id).toString(16)}`;
const getNamespace = (pid: number | "self"): string => readlinkSync(`/proc/${pid}/ns/net`);
/** Delays a node until its interface has an address. */
const waitForAddress =
  "until ip -4 -o addr show dev eth0 2>/dev/null | grep -q inet; do sleep 0.01; done";

/** Runs `ip` in the namespace of a process. */
function ip(args: string, pid = process.pid): void {
  const command = ["--net", "--target", `${pid}`, "ip", ...args.split(" ")];
  execFileSync("nsenter", command, { stdio: ["ignore", "pipe", "pipe"] });
}

/**
 * The `network` option of `ProcessCluster`: one network namespace for each node, connected to a bridge
 * in the namespace of this process, which must run under `unshare --net`. A partitioned node vanishes
 * without a FIN or a reset.
 *
 *     this process ── br0 10.99.0.1 ──┬── veth0 ── eth0 10.99.0.10   node 0
 *                                     ├── veth1 ── eth0 10.99.0.11   node 1
 */
export class NamespaceNetwork {
  /** Command prefix that runs a node in its own network namespace. */
  readonly wrapper = ["unshare", "--net", "bash", "-c", `${waitForAddress}; exec "$@"`, "bash"];
  readonly #pids = new Map<number, number>();
  readonly #cuts: [from: number, to: number][] = [];
  readonly #isolated = new Set<number>();

  constructor() {
    const interfaces = Object.values(networkInterfaces()).flat();
    if (interfaces.some((one) => !one!.internal)) throw new Error("run this under: unshare --net");
    ip("link set lo up");
    ip(`link add ${bridge} type bridge`);
    ip(`addr add 10.99.0.1/24 dev ${bridge}`);
    ip(`link set ${bridge} up`);
  }

  getAddress(id: number): { host: string; port: number } {
    return { host: getHost(id), port };
  }

  /** Attaches a newly started process to the bridge and applies the active faults to it. */
  attach(id: number, pid: number): void {
    while (getNamespace(pid) === getNamespace("self")) execFileSync("sleep", ["0.005"]);
    this.#pids.set(id, pid);
    ip(`link add veth${id} type veth peer name eth0 netns ${pid}`);
    ip(`link set veth${id} up`);
    ip("link set lo up", pid);
    ip(`link set eth0 address ${getMac(id)} up`, pid);
    if (!this.#isolated.has(id)) ip(`link set veth${id} master ${bridge}`);
    for (const [from, to] of this.#cuts) if (from === id) this.#route(from, to, unusedMac);
    ip(`addr add ${getHost(id)}/24 dev eth0`, pid);
  }

  detach(id: number): void {
    this.#pids.delete(id);
    try {
      ip(`link del veth${id}`);
    } catch {
      // The kernel has already removed the interface with its namespace.
    }
  }

  /** Partitions a node from all others, and from clients. */
  isolate(id: number): void {
    this.#isolated.add(id);
    if (this.#pids.has(id)) ip(`link set veth${id} nomaster`);
  }

  /** Drops all packets from `from` to `to`. */
  cut(from: number, to: number): void {
    this.#cuts.push([from, to]);
    this.#route(from, to, unusedMac);
  }

  /** Undoes `isolate` and `cut`. */
  heal(): void {
    for (const id of this.#isolated)
      if (this.#pids.has(id)) ip(`link set veth${id} master ${bridge}`);
    this.#isolated.clear();
    for (const [from, to] of this.#cuts.splice(0)) this.#route(from, to, getMac(to));
  }

  /** Returns true if node `from` can open a TCP connection to node `to`. */
  async reaches(from: number, to: number): Promise<boolean> {
    const connect = ["timeout", "2", "bash", "-c", `exec 3<>/dev/tcp/${getHost(to)}/${port}`];
    const args = ["--net", "--target", `${this.#pids.get(from)}`, ...connect];
    return (await once(spawn("nsenter", args, { stdio: "ignore" }), "exit"))[0] === 0;
  }

  close(): void {
    ip(`link del ${bridge}`);
  }

  #route(from: number, to: number, mac: string): void {
    const pid = this.#pids.get(from);
    if (pid !== undefined) ip(`neigh replace ${getHost(to)} lladdr ${mac} dev eth0`, pid);
  }
}
