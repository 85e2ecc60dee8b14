/** What happens to the shop, and what its visitors may notice of each event. */

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import type { Instance, Site } from "./site.js";
import type { Exchange } from "./traffic.js";

/** By default, an event explains nothing. */
export interface Allowance {
  readonly explainsFailure?: (exchange: Exchange) => boolean;
  readonly maySkipTicks?: boolean;
}

export type Event = readonly [name: string, run: (site: Site) => Promise<Allowance>];

const restartDelayMs = 3_000;
/** How long the load balancer takes to notice an instance that does not respond. */
const healthCheckMs = 3_000;
/** Longer than the default TTL of a task's lease. */
const pauseMs = 15_000;
const fullMs = 20_000;

/** The other instances must keep serving. The victim may have been running a tick, for which later ticks wait. */
function allowLossOf(victim: Instance): Allowance {
  return {
    explainsFailure: ({ instance }) => instance === victim || instance === undefined,
    maySkipTicks: true,
  };
}

/** Losing the leader is the worst case. */
async function findLeader(site: Site): Promise<Instance> {
  for (const instance of site.serving)
    if (await site.call<boolean>("GET", "/is-leader", instance)) return instance;
  throw new Error("there is no leader");
}

async function deployWithOverlap(site: Site): Promise<Allowance> {
  for (const old of Array.from(site.serving)) {
    const next = await site.start(old.machine);
    await site.retire(old);
    // The takeover restarts the node. Two takeovers at once would leave the cluster without a quorum.
    await site.call("GET", "/ready", next);
  }
  if (site.serving.size > 1) return {};
  // A single instance has no other member to call while it loads the store.
  return {
    explainsFailure: ({ error }) => /^(TIMEOUT|UNREACHABLE)/.test(error!),
    maySkipTicks: true,
  };
}

async function deployByRestart(site: Site): Promise<Allowance> {
  for (const old of Array.from(site.serving)) {
    await site.retire(old);
    await site.start(old.machine);
  }
  return {};
}

async function crash(site: Site): Promise<Allowance> {
  const victim = await findLeader(site);
  await site.crash(victim);
  await sleep(restartDelayMs);
  await site.start(victim.machine);
  return allowLossOf(victim);
}

async function pause(site: Site): Promise<Allowance> {
  const victim = await findLeader(site);
  victim.child.kill("SIGSTOP");
  await sleep(healthCheckMs);
  site.serving.delete(victim);
  await sleep(pauseMs - healthCheckMs);
  victim.child.kill("SIGCONT");
  await site.call("GET", "/ready", victim);
  site.serving.add(victim);
  return allowLossOf(victim);
}

async function importProducts(site: Site): Promise<Allowance> {
  assert.equal(await site.call("POST", "/import/product/100"), 100_000);
  return {};
}

async function backUp(site: Site): Promise<Allowance> {
  await site.run("npx", "mprpc-raft", "backup", `${Date.now()}.backup`, "-f", "0/shared");
  return {};
}

async function fillAndFree(site: Site): Promise<Allowance> {
  await assert.rejects(site.call("POST", "/import/product/1000"), /STORE_FULL/);
  await sleep(fullMs);
  await site.call("DELETE", "/products");
  return { explainsFailure: ({ error }) => error!.startsWith("STORE_FULL") };
}

async function grow(site: Site): Promise<Allowance> {
  await site.grow();
  return { explainsFailure: ({ instance }) => instance === undefined, maySkipTicks: true };
}

const fortnight: Event[] = [
  ["deploy", deployWithOverlap],
  ["crash", crash],
  ["pause", pause],
  ["import", importProducts],
  ["backup", backUp],
  ["deploy", deployWithOverlap],
  ["full store", fillAndFree],
];

export const month: Event[] = [
  ...fortnight,
  ["grow to three", grow],
  ["rolling restart", deployByRestart],
  ...fortnight,
];
