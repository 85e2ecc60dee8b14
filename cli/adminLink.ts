/** Login links from nodes that have neither a secret nor certificates. */

import { performance, sleep } from "../lib/timers.js";
import { Maintenance_Stub } from "../proto/index.js";
import type { ServerAddress } from "../rpc/index.js";
import { MprpcChannel } from "../rpc/mprpcChannel.js";
import { RpcError, RpcStatus } from "../rpc/status.js";

const maxWaitMs = 5_000;
const retryMs = 50;

/** See `Maintenance.CreateAdminLink`. @throws RpcError */
export async function requestAdminLink(
  { host, port }: ServerAddress,
  lifetimeMs: number,
  timeoutMs = maxWaitMs,
): Promise<URL> {
  const channel = new MprpcChannel({ host, port });
  try {
    const stub = new Maintenance_Stub(channel);
    const { url } = await stub.CreateAdminLink({ lifetime_ms: lifetimeMs }, { timeoutMs });
    return new URL(url);
  } finally {
    channel.close();
  }
}

/**
 * Returns a link that works while the node runs, or undefined if the node gives none. A cluster can have a leader before
 * all of its nodes have opened their admin ports, hence the retries.
 */
export async function waitForAdminLink(node: ServerAddress): Promise<string | undefined> {
  const deadline = performance.now() + maxWaitMs;
  for (let leftMs = maxWaitMs; leftMs > 0; leftMs = deadline - performance.now()) {
    try {
      return (await requestAdminLink(node, 0, Math.ceil(leftMs))).href;
    } catch (error) {
      if (!(error instanceof RpcError) || error.status !== RpcStatus.UNAVAILABLE) return undefined;
    }
    await sleep(retryMs);
  }
  return undefined;
}
