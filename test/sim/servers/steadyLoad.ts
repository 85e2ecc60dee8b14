import { clerkDefaults } from "../../../clerk/options.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { maxRecoveryMs, type ClusterWithClients } from "./recovery.js";

/** Latency limit for an operation, excluding transmission time. */
const maxSteadyMs = 2_000;
/** Maximum delay of a TCP segment. */
const maxDelayMs = 1_500;
/** Number of maximum-size requests that may be queued ahead of an operation on a link. */
const maxLargestRequests = 6;

/**
 * Checks that no operation fails while there are no faults and the links are not saturated.
 * @param slowestLink in bytes per ms.
 */
export async function checkSteadyLoad(
  cluster: ClusterWithClients,
  slowestLink: number,
): Promise<void> {
  const { clock, nodes, prng, trace, invariants } = cluster;
  const { clients } = cluster.kind;
  const { ms, followerDownMs } = cluster.tuning.steady!;
  const maxLagMs = maxSteadyMs + (maxLargestRequests * rpcDefaults.maxRequestBytes) / slowestLink;
  // Wait for segments that are still delayed by an earlier fault.
  await cluster.runForAsync(maxDelayMs);
  // A member's last report of a low disk stays in effect for a few seconds.
  await cluster.runUntilOrFail("the storage quota did not recover", maxRecoveryMs, () =>
    nodes.every(({ isQuotaLowered }) => !isQuotaLowered),
  );
  const isQuiet = (): boolean => clients.every((client) => !client.isWaiting);
  await cluster.runUntilOrFail("the nodes did not agree on a leader", maxRecoveryMs, () => {
    const term = cluster.leader?.core!.term;
    return isQuiet() && term !== undefined && nodes.every(({ core }) => core?.term === term);
  });
  const leader = cluster.leader!;
  const { term } = leader.core!;
  trace.add(clock.now, "steady", leader.id, term);
  const runInTerm = (forMs: number, isDone = (): boolean => false): Promise<boolean> =>
    cluster.runForAsync(forMs, () => {
      const other = nodes.find(({ core }) => core !== null && core.term !== term);
      if (other === undefined) return isDone();
      throw new Error(
        `node ${other.id} changed its term under steady load (leader ${leader.id}, term ${term})`,
      );
    });

  // A stale-tolerant read may time out on the stopped follower before it is retried on another node.
  const maxResponseMs = maxLagMs + (followerDownMs > 0 ? clerkDefaults.attemptTimeoutMs : 0);
  for (const client of clients) {
    client.requireResponseWithin(maxResponseMs);
    client.start();
  }
  const end = clock.now + ms;
  if (followerDownMs > 0) {
    const follower = prng.pick(nodes.filter((server) => server !== leader));
    follower.holdDown();
    await runInTerm(followerDownMs);
    follower.letUp();
    await runInTerm(maxLagMs);
    const { commitIndex } = invariants;
    const hasLog = (): boolean => (follower.core?.log.commitIndex ?? 0) >= commitIndex;
    const hasApplied = (): boolean => follower.lastApplied >= commitIndex;
    // Allow extra time for the apply: a snapshot restore spans real event-loop iterations, during which virtual time
    // keeps advancing.
    if (!(await runInTerm(maxLagMs, hasLog)) || !(await runInTerm(maxRecoveryMs, hasApplied)))
      throw new Error(`node ${follower.id} did not catch up to entry ${commitIndex} under load`);
  }
  await runInTerm(end - clock.now);
  for (const client of clients) client.stop();
  if (!(await runInTerm(maxResponseMs, isQuiet))) throw new Error("a client is still waiting");
}
