import { expect, onTestFinished } from "vitest";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { startTestCluster, type TestCluster } from "../../../embed/testing/index.js";
import { Tunnel } from "../../support/tunnel.js";

export async function startCluster(
  options: { nodes?: number; settings?: Record<string, number> } = {},
): Promise<TestCluster> {
  const cluster = await startTestCluster({ nodes: 1, ...options });
  onTestFinished(() => cluster.close());
  return cluster;
}

/** Returns a Clerk that loses its leases at `advanceTime`, like a process that is paused or dead, and that can be cut off. */
export async function connectFragile(cluster: TestCluster, settings: ClerkSettings = {}) {
  const node = cluster.nodes[0]!;
  const tunnel = await Tunnel.to(node);
  const clerk = new Clerk(tunnel.address, { discover: false, ...settings });
  const heal = (): void => void (tunnel.target = node);
  onTestFinished(() => {
    heal();
    return clerk.close();
  });
  return {
    clerk,
    heal,
    cut: () => Object.assign(tunnel, { target: { ...node, port: 1 } }).reset(),
  };
}

export const smallQuota = { settings: { maxDataBytes: 65_536 } };

/** Takes a store with `smallQuota` well over it. */
export async function fillStore(clerk: Clerk): Promise<void> {
  await clerk.put("filler", "x".repeat(100_000));
  await expect(clerk.put("more", "x")).rejects.toMatchObject({ code: "STORE_FULL" });
}

export function collectErrors(): { errors: string[]; onError: (error: Error) => void } {
  const errors: string[] = [];
  return { errors, onError: ({ message }) => void errors.push(message) };
}
