/**
 * The shop's machines, processes and load balancer. The directories are laid out as deployment tools do it:
 *
 *     node_modules/
 *     MACHINE/shared/
 *     MACHINE/releases/N/application.mjs
 *     MACHINE/releases/N/data -> ../../shared
 */

import { execFile, fork, type ChildProcess } from "node:child_process";
import { randomBytes } from "node:crypto";
import * as fs from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { freePorts } from "../../../lib/freePorts.js";
import { clusterSize, host } from "../support/cluster.js";
import { stopProcess } from "../support/processes.js";

const execute = promisify(execFile);

export const tickIntervalMs = 5_000;
/** How long the load balancer lets requests reach an instance before that instance is told to stop. */
const drainMs = 500;
/** As in Kubernetes. */
const stopTimeoutMs = 30_000;

export interface Instance {
  readonly machine: number;
  readonly release: string;
  readonly child: ChildProcess;
  readonly url: string;
}

export class Site {
  readonly dir = fs.mkdtempSync(path.join(tmpdir(), "mprpc-month-"));
  /** The instances to which the load balancer sends requests. */
  readonly serving = new Set<Instance>();
  /** The scheduled time of each completed run of the cron job. */
  readonly ticksMs: number[] = [];
  /** The size of each snapshot that a node has had, by path. */
  readonly snapshots = new Map<string, number>();
  readonly #children: ChildProcess[] = [];
  readonly #stopping = new Set<ChildProcess>();
  readonly #secret = randomBytes(32).toString("hex");
  #peers: string[] = [];
  #turn = 0;

  async install(): Promise<void> {
    process.once("exit", () => {
      for (const child of this.#children) child.kill("SIGKILL");
    });
    const packing = ["pack", "--silent", "--ignore-scripts", "--pack-destination", this.dir];
    const tarball = (await execute("npm", packing)).stdout.trim();
    const { devDependencies } = JSON.parse(fs.readFileSync("package.json", "utf8")) as {
      devDependencies: Record<string, string>;
    };
    const packages = ["express", "express-rate-limit", "express-session"].map(
      (name) => `${name}@${devDependencies[name]}`,
    );
    fs.writeFileSync(path.join(this.dir, "package.json"), "{}");
    await this.run("npm", "install", "--no-audit", `./${tarball}`, ...packages);
  }

  async run(program: string, ...args: string[]): Promise<void> {
    await execute(program, args, { cwd: this.dir });
  }

  recordSnapshots(): void {
    const machines = list(this.dir, /^\d+$/);
    const nodes = machines.flatMap((it) => list(path.join(it, "shared"), /^node\d+$/));
    for (const file of nodes.flatMap((it) => list(it, /^snapshot-[\da-f]+-[\da-f]+$/))) {
      const status = fs.statSync(file, { throwIfNoEntry: false });
      if (status !== undefined && !this.snapshots.has(file)) this.snapshots.set(file, status.size);
    }
  }

  /** Returns the next instance in round-robin order, if any is serving. */
  pick(): Instance | undefined {
    return [...this.serving][this.#turn++ % this.serving.size];
  }

  /** Calls one of the operator's routes. */
  async call<Reply>(method: string, route: string, instance = this.pick()): Promise<Reply> {
    if (instance === undefined) throw new Error("no instance is serving");
    const response = await fetch(instance.url + route, { method });
    if (!response.ok) throw new Error(await response.text());
    return (await response.json()) as Reply;
  }

  /** Starts a new release. If its process exits without having been told to, an uncaught error ends the scenario. */
  async start(machine: number): Promise<Instance> {
    const release = path.join(this.dir, `${machine}/releases/${this.#children.length}`);
    fs.cpSync("tools/bench/month/application.mjs", path.join(release, "application.mjs"));
    fs.mkdirSync(path.join(release, "../../shared"), { recursive: true });
    fs.symlinkSync("../../shared", path.join(release, "data"));

    const address = this.#peers[machine];
    const env = {
      TICK_SECONDS: `${tickIntervalMs / 1_000}`,
      ...(address && { ADDRESS: address, PEERS: this.#peers.join(), KV_SECRET: this.#secret }),
    };
    const log = fs.openSync(path.join(this.dir, `${machine}/application.log`), "a");
    const child = fork("application.mjs", {
      cwd: release,
      env,
      stdio: ["ignore", log, log, "ipc"],
    });
    fs.closeSync(log);
    this.#children.push(child);
    child.once("exit", (code, signal) => {
      if (!this.#stopping.has(child)) throw new Error(`${release} stopped with ${code ?? signal}`);
    });
    const port = await new Promise<number>((resolve) =>
      child.on("message", (message: { port: number } | { tickMs: number }) => {
        if ("port" in message) resolve(message.port);
        else this.ticksMs.push(message.tickMs);
      }),
    );
    const instance = { machine, release, child, url: `http://${host}:${port}` };
    this.serving.add(instance);
    return instance;
  }

  /** Prunes the instance's release while it still runs, and then expects it to stop gracefully. */
  async retire(instance: Instance): Promise<void> {
    const { child, release } = instance;
    this.serving.delete(instance);
    fs.rmSync(release, { recursive: true });
    await sleep(drainMs);
    this.#stopping.add(child);
    await Promise.race([stopProcess(child, "SIGTERM"), sleep(stopTimeoutMs, null, { ref: false })]);
    if (child.exitCode !== 0) throw new Error(`${release} did not exit with 0 after SIGTERM`);
  }

  async crash(instance: Instance): Promise<void> {
    this.#stopping.add(instance.child);
    await stopProcess(instance.child);
    this.serving.delete(instance);
  }

  /** Restarts the only instance with peers, and starts those. */
  async grow(): Promise<void> {
    await this.retire(this.pick()!);
    this.#peers = (await freePorts(clusterSize)).map((port) => `${host}:${port}`);
    await Promise.all(this.#peers.map((_, machine) => this.start(machine)));
  }
}

function list(directory: string, pattern: RegExp): string[] {
  const names = fs.readdirSync(directory).filter((name) => pattern.test(name));
  return names.map((name) => path.join(directory, name));
}
