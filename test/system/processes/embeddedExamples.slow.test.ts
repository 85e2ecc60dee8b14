/** Runs each program in examples/embedded as three processes, and kills the leader. */

import { readFileSync } from "node:fs";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { Queue } from "../../../clerk/recipes/index.js";
import { parseAddress } from "../../../lib/address.js";
import { secret } from "../../embed/instances.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { mprpcScript, root } from "../../support/processCluster.js";
import { execute, Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { Tunnel } from "../../support/tunnel.js";

interface Instance {
  readonly address: string;
  /** Set if `address` is that of a tunnel. */
  readonly listen?: string;
  readonly url: string;
  readonly dataDir: string;
  /** One for each start; the last is the current one. */
  readonly processes: Subprocess[];
}

/** Returns instances in the order of their addresses, which is that of their IDs. */
async function plan(count: number): Promise<Instance[]> {
  const ports = (await freePorts(2 * count)).map((port) => `127.0.0.1:${port}`).sort();
  return ports.slice(0, count).map((address, at) => ({
    address,
    url: `http://${ports[count + at]}`,
    dataDir: tempDir(),
    processes: [],
  }));
}

const joinAddresses = (peers: readonly Instance[]): string => peers.map((it) => it.address).join();

function start(example: string, instance: Instance, peers: readonly Instance[]): void {
  const env = {
    DATA_DIR: instance.dataDir,
    ADDRESS: instance.address,
    PEERS: joinAddresses(peers),
    KV_SECRET: secret,
    PORT: new URL(instance.url).port,
    COOKIE_SECRET: "cookie secret",
    REPORT_SCHEDULE: "* * * * * *",
    TTL_MS: "3000",
    ...(instance.listen && { LISTEN: instance.listen }),
  };
  const script = path.join(root, `dist/examples/embedded/${example}.js`);
  instance.processes.push(new Subprocess([script], { env }));
}

async function startAll(
  example: string,
  planned?: Instance[],
): Promise<{ instances: Instance[]; clerk: Clerk }> {
  const instances = planned ?? (await plan(3));
  for (const instance of instances) start(example, instance, instances);
  const clerk = new Clerk(joinAddresses(instances), { secret, timeoutMs: waitTimeoutMs });
  closeLater(() => clerk.close());
  await waitForVoters(clerk, instances);
  return { instances, clerk };
}

async function waitForVoters(clerk: Clerk, instances: readonly Instance[]): Promise<void> {
  await eventually("the voters", async () => {
    const { members = [] } = (await clerk.members.list().catch(() => undefined)) ?? {};
    const voters = members.filter(({ role, reachable }) => role === "voter" && reachable);
    const addresses = voters.flatMap((it) => it.addresses).sort();
    return members.length === voters.length && addresses.join() === joinAddresses(instances);
  });
}

async function stop({ processes }: Instance): Promise<void> {
  const running = processes.at(-1)!;
  running.child.kill("SIGTERM");
  const { code, err } = await running.result();
  if (code !== 0) throw new Error(`exit code ${code} after SIGTERM: ${err}`);
}

async function findLeader(clerk: Clerk): Promise<{ id: number; term: number }> {
  return eventually("a leader", async () => {
    const nodes = await clerk.status();
    const term = Math.max(...nodes.map(({ status }) => status?.term ?? 0));
    const leader = nodes.find(({ status }) => status?.role === "leader" && status.term === term);
    return leader && { id: leader.id, term };
  });
}

/** Kills the process that reports itself as the leader, and checks that this has caused an election. */
async function killLeader(clerk: Clerk, instances: readonly Instance[]): Promise<Instance> {
  const { id, term } = await findLeader(clerk);
  const running = instances[id]!.processes.at(-1)!;
  running.child.kill("SIGKILL");
  expect(await running.exitCode).toBeNull();
  const successor = await findLeader(clerk);
  expect(successor.id).not.toBe(id);
  expect(successor.term).toBeGreaterThan(term);
  return instances[id]!;
}

/** Waits until a GET succeeds, and returns the body. */
function get(url: string): Promise<string> {
  return eventually(url, async () => {
    const response = await fetch(url).catch(() => undefined);
    return response?.ok === true && response.text();
  });
}

async function mprpc(...args: string[]): Promise<string> {
  const env = { KV_SECRET: secret };
  return (await execute(process.execPath, [mprpcScript, ...args], { env })).stdout;
}

function getTicks({ processes }: Instance): string[] {
  return processes.flatMap(({ out }) => out.match(/^\S+(?=: \d+ instances$)/gm) ?? []);
}

/** Returns instances whose peers reach them through tunnels. */
async function planWithTunnels(): Promise<(Instance & { tunnel: Tunnel })[]> {
  const planned = [];
  for (const instance of await plan(3)) {
    const tunnel = await Tunnel.to(parseAddress(instance.address)!);
    planned.push({ ...instance, listen: instance.address, address: tunnel.address, tunnel });
  }
  return planned.sort((a, b) => (a.address < b.address ? -1 : 1));
}

/** Places orders at all instances, for customers who each try twice as many as they may. */
function startOrdering(instances: readonly Instance[]) {
  const load = { accepted: [] as string[], limited: 0, sent: 0, isRunning: true };
  const loops = instances.map(async ({ url }) => {
    while (load.isRunning) {
      try {
        const response = await fetch(`${url}/orders/${Math.floor(load.sent++ / 10)}`, {
          method: "POST",
        });
        const body = await response.text();
        if (response.ok) load.accepted.push(body);
        if (response.status === 429) load.limited++;
      } catch {
        // The instance was killed.
      }
      await sleep(30);
    }
  });
  closeLater(() => void (load.isRunning = false));
  return Object.assign(load, { ended: Promise.all(loops) });
}

test("webApp.ts keeps the guarantees of all recipes under kills, pauses and partitions", async () => {
  const instances = await planWithTunnels();
  const { clerk } = await startAll("webApp", instances);
  let [cookie, visits] = ["", 0];
  const load = startOrdering(instances);
  const expectProgress = async (among: readonly Instance[]): Promise<void> => {
    for (const { url } of among) {
      const countInstances = async () =>
        (JSON.parse(await get(`${url}/instances`)) as string[]).length;
      await eventually("the live instances", async () => (await countInstances()) === among.length);
      const response = await fetch(url, { headers: { cookie } });
      cookie ||= response.headers.get("set-cookie")!.split(";")[0]!;
      expect(await response.text()).toBe(`visit ${++visits}\n`);
    }
    const [ticks, orders] = [among.flatMap(getTicks).length, load.accepted.length];
    await eventually(
      "ticks and orders",
      async () => among.flatMap(getTicks).length > ticks && load.accepted.length > orders + 5,
    );
  };
  await expectProgress(instances);

  const killed = await killLeader(clerk, instances);
  await expectProgress(instances.filter((it) => it !== killed));
  start("webApp", killed, instances);
  await expectProgress(instances);

  const paused = instances.find((it) => it !== killed)!;
  const { child } = paused.processes.at(-1)!;
  closeLater(() => void child.kill("SIGCONT"));
  child.kill("SIGSTOP");
  await expectProgress(instances.filter((it) => it !== paused));
  child.kill("SIGCONT");
  await expectProgress(instances);

  for (const { tunnel } of instances)
    Object.assign(tunnel, { target: { host: "127.0.0.1", port: 1 } }).dropSilently();
  for (const { url } of instances)
    await eventually("the outage", async () => !(await fetch(`${url}/readyz`)).ok);
  for (const { tunnel, listen } of instances)
    Object.assign(tunnel, { target: parseAddress(listen!) }).reset();
  await expectProgress(instances);

  load.isRunning = false;
  await load.ended;
  await eventually("an empty queue", async () => {
    const { waiting, delayed, active } = await new Queue(clerk, "invoices").counts();
    return waiting + delayed + active === 0;
  });
  const readAll = (prefix: string) => clerk.namespace(prefix).list().toArray();
  const orders = await readAll("order/");
  expect(orders.map(({ key }) => key)).toEqual(expect.arrayContaining(load.accepted));
  expect((await readAll("invoice/")).map(({ key, value }) => [key, value])).toEqual(
    orders.map(({ key }) => [key, "1"]),
  );
  expect(
    Math.max(...orders.map(({ value }) => orders.filter((it) => it.value === value).length)),
  ).toBe(5);
  expect(load.limited).toBeGreaterThan(0);
  // If the monitor ran on neither the killed nor the paused instance, its first successor starts only after the outage.
  const tokens = await eventually("an event from a second monitor", async () => {
    const found = (await readAll("event/"))
      .sort((a, b) => a.revision - b.revision)
      .map(({ key }) => Number.parseInt(key, 10));
    return new Set(found).size > 1 && found;
  });
  expect(tokens).toEqual(tokens.toSorted((a, b) => a - b));
  for (const instance of instances.slice(0, 2)) await stop(instance);
  const ticks = instances.flatMap(getTicks);
  expect(ticks).toEqual([...new Set(ticks)]);
});

async function increment({ url }: Instance): Promise<number> {
  return Number(await (await fetch(`${url}/orders`, { method: "POST" })).text());
}

function read(all: readonly Instance[]): Promise<number[]> {
  return Promise.all(all.map(async ({ url }) => Number(await get(`${url}/orders`))));
}

test("counters.ts keeps its state through a crash, a replacement and a restore", async () => {
  const source = readFileSync(path.join(root, "examples/embedded/counters.ts"), "utf8");
  expect(source.trimEnd().split("\n").length).toBeLessThan(40);
  const { instances, clerk } = await startAll("counters");
  expect(await read(instances)).toEqual([0, 0, 0]);

  // A caller on each instance keeps proposing while the leader is killed.
  const counts: number[] = [];
  const done = new AbortController();
  const callers = instances.map(async (instance) => {
    try {
      while (!done.signal.aborted) counts.push(await increment(instance));
    } catch {
      // The instance was killed.
    }
  });
  await eventually("some increments", async () => counts.length >= 20);
  const killed = await killLeader(clerk, instances);
  done.abort();
  await Promise.all(callers);
  const survivors = instances.filter((it) => it !== killed);
  const total = await increment(survivors[0]!);
  expect(counts).toEqual([...new Set(counts)]);
  // Only the call that was in progress on the killed instance may have been applied without a response.
  expect([0, 1]).toContain(total - 1 - counts.length);

  const [spare, ...restored] = await plan(4);
  const members = [...survivors, spare!].sort((a, b) => (a.address < b.address ? -1 : 1));
  const seeds = ["-f", joinAddresses(survivors)];
  await mprpc(
    "member",
    "replace",
    `${instances.indexOf(killed)}`,
    spare!.address,
    "--yes",
    ...seeds,
  );
  start("counters", spare!, members);
  await waitForVoters(clerk, members);
  expect(await read(members)).toEqual([total, total, total]);

  const file = path.join(tempDir(), "backup");
  expect(await mprpc("backup", file, ...seeds)).toContain(`"counters" after ${total} commands`);
  for (const instance of members) await stop(instance);
  const { dataDir } = restored[0]!;
  await mprpc("restore", file, "--peers", joinAddresses(restored), "--data-dir", dataDir);
  for (const instance of restored) start("counters", instance, restored);
  expect(await read(restored)).toEqual([total, total, total]);
  expect(await increment(restored[2]!)).toBe(total + 1);
});
