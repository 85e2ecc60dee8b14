import { clerkDefaults } from "../../../clerk/options.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { maxRecoveryMs, type ClusterWithClients } from "./recovery.js";

/** An operation must succeed within this time, plus the time that the links need. */
const maxSteadyMs = 2_000;
/** Maximum delay of a TCP segment. */
const maxDelayMs = 1_500;
/** This many requests of the maximum size may be ahead of an operation on a link. */
const maxLargestRequests = 6;

/**
 * Checks that nothing fails in a cluster without faults whose links can carry the load.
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
  // A connection may still wait for a segment that was delayed by a fault.
  await cluster.runForAsync(maxDelayMs);
  const isQuiet = (): boolean => clients.every((client) => !client.isWaiting);
  await cluster.mustReach("no leader that all nodes follow", maxRecoveryMs, () => {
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
        `node ${other.id} left term ${term} of leader ${leader.id} under steady load`,
      );
    });

  // A read that any node may serve can go to the one that has just stopped, and then to another.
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
    // Restoring a snapshot takes real event-loop iterations, in which any virtual time may pass.
    if (!(await runInTerm(maxLagMs, hasLog)) || !(await runInTerm(maxRecoveryMs, hasApplied)))
      throw new Error(`node ${follower.id} doesn't catch up with entry ${commitIndex} under load`);
  }
  await runInTerm(end - clock.now);
  for (const client of clients) client.stop();
  if (!(await runInTerm(maxResponseMs, isQuiet))) throw new Error("a client is still waiting");
}
