import { Clerk, type ClerkSettings } from "../../clerk/clerk.js";
import { ClerkError } from "../../clerk/clerkError.js";
import { FakeNode } from "../support/fakeNode.js";
import { VirtualEnvironment } from "../support/virtualClock.js";
import { settled } from "../support/virtualClock.js";

export interface Harness {
  readonly clock: VirtualEnvironment;
  readonly nodes: readonly FakeNode[];
  readonly clerk: Clerk;
}

/** A Clerk with `nodeCount` fake nodes and a virtual clock. */
export function harness(nodeCount: number, settings: ClerkSettings = {}, seed = 1): Harness {
  const clock = new VirtualEnvironment(seed);
  const nodes = Array.from({ length: nodeCount }, (_, id) => new FakeNode(clock, `node:${id + 1}`));
  const addresses = nodes.map((_, id) => ({ host: "node", port: id + 1 }));
  const clerk = new Clerk(addresses, {
    connect: (address) => nodes[address.port - 1]!,
    environment: clock,
    ...settings,
  });
  return { clock, nodes, clerk };
}

/** Like `harness`, but the Clerk has already detected protocol v2. */
export function knownHarness(nodeCount: number, settings: ClerkSettings = {}): Harness {
  const fixture = harness(nodeCount, settings);
  for (const node of fixture.nodes) node.protocolVersion = 2;
  return fixture;
}

/** Like `knownHarness`, but with an open session. Node 0 is the leader. */
export async function openedHarness(
  nodeCount: number,
  settings: ClerkSettings = {},
): Promise<Harness> {
  const fixture = knownHarness(nodeCount, settings);
  const first = fixture.clerk.put("warm", "up");
  fixture.nodes[0]!.only.reply("OK");
  await settled();
  fixture.nodes[0]!.only.reply("OK");
  await first;
  await settled();
  for (const node of fixture.nodes) node.requests.length = 0;
  return fixture;
}

/** Returns the error that `promise` rejects with. */
export async function getFailure(promise: Promise<unknown>): Promise<ClerkError> {
  try {
    await promise;
  } catch (error) {
    if (error instanceof ClerkError) return error;
    throw error;
  }
  throw new Error("expected the promise to reject");
}

const maxVirtualMs = 100_000;

/** Advances the virtual clock until `isDone`. Fails if it exceeds the virtual time limit. */
export async function advanceUntil(
  clock: VirtualEnvironment,
  isDone: () => boolean,
): Promise<void> {
  for (let ms = 0; !isDone(); ms++) {
    if (ms === maxVirtualMs) throw new Error(`the test did not finish within ${ms} ms`);
    await clock.advance(1);
  }
}

/** Runs `body` while advancing the virtual clock. */
export async function whileTimePasses<Result>(
  clock: VirtualEnvironment,
  body: () => Promise<Result>,
): Promise<Result> {
  let isOver = false;
  const result = body().finally(() => (isOver = true));
  // The error is thrown below.
  result.catch(() => {});
  await advanceUntil(clock, () => isOver);
  return result;
}
