import type { Logger } from "../../lib/logger.js";
import {
  clearInterval,
  clearTimeout,
  performance,
  setInterval,
  setTimeout,
} from "../../lib/timers.js";
import type { GrpcServer } from "../../rpc/grpc/index.js";
import type { PageAddress } from "../admin/http/adminServer.js";
import { progressIntervalMs } from "../replica/appliedState.js";

/** The ports are opened for health checks only if the step takes longer than this. */
const minStepMs = 500;
const maxConnections = 64;

/**
 * Waits for a step that precedes all services, such as the recovery of the data directory. Meanwhile it logs `text`,
 * and responds to health checks, so that a supervisor does not restart a node with gigabytes of data.
 * The ports are free again when the returned promise settles.
 * @param ports each returns an address, or null if the port is disabled. A port that fails is skipped, because the node
 *   reports that error when it opens the port itself.
 */
export async function reportProgress<Result>(
  step: Promise<Result>,
  text: string,
  ports: readonly (() => Promise<PageAddress | null>)[],
  log: Logger,
): Promise<Result> {
  const startedMs = performance.now();
  let servers: Promise<GrpcServer | null>[] | undefined;
  const opening = setTimeout(() => {
    servers = ports.map((resolve) => listen(resolve, text).catch(() => null));
  }, minStepMs);
  const progress = setInterval(() => {
    log.info({ elapsedMs: Math.round(performance.now() - startedMs) }, text);
  }, progressIntervalMs);
  try {
    return await step;
  } finally {
    clearTimeout(opening);
    clearInterval(progress);
    for (const server of await Promise.all(servers ?? [])) await server?.close(0);
  }
}

async function listen(
  resolve: () => Promise<PageAddress | null>,
  text: string,
): Promise<GrpcServer | null> {
  const address = await resolve();
  if (address === null) return null;
  const { servePages } = await import("../admin/http/adminServer.js");
  const { createStartingPage } = await import("./startingPage.js");
  return servePages({ "*": createStartingPage(text) }, address, { maxConnections, onError() {} });
}
