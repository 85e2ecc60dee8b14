import { isThorough } from "../../../support/thorough.js";
import { reliableNetwork } from "../../network.js";
import type { ServerCluster } from "../../servers/servers.js";
import { electionMs } from "../seeds.js";
import { runScenario, waitForApplied, waitForLeader } from "./helpers.js";

export interface AppendsOptions {
  readonly seed: number;
  readonly clients: number;
  readonly servers?: number;
  readonly unreliable?: boolean;
  /** All servers restart at the end of each round. */
  readonly crashes?: boolean;
  /** The servers are partitioned at random while the clients write. */
  readonly partitions?: boolean;
  readonly snapshotLogBytes?: number;
  /** Clients share their keys. */
  readonly randomKeys?: boolean;
}

const rounds = isThorough ? 2 : 1;
const roundMs = 3_000;
/** Maximum delay between a client's operations. Delays keep the linearizability check fast. */
const maxPauseMs = 150;
/** Minimum number of writes per client and round. */
const minWrites = 3;
const randomKeyCount = 10;
/** Maximum log size as a multiple of `snapshotLogBytes`, as in MIT 6.5840. */
export const logBytesFactor = 8;

/** Clients write and read back their writes under fault injection. */
export async function checkAppends(options: AppendsOptions): Promise<void> {
  const { seed, clients, servers: nodes = 5, unreliable = false, snapshotLogBytes } = options;
  // The log also grows to the size of the last snapshot, so the lab's bound holds only for a small state. The history is
  // therefore short, and clients clear their values after each round.
  const tuning = {
    nodes,
    clients,
    unreliable,
    snapshotLogBytes,
    kv: { defaultHistoryBytes: 500 },
  };
  await runScenario(seed, tuning, async (cluster) => {
    for (let round = 0; round < rounds; round++) {
      let isOver = false;
      const work = cluster.kind.clients.map((_, client) =>
        write(cluster, client, round, () => isOver, options),
      );
      if (options.partitions === true) await partition(cluster);
      else await cluster.sleep(roundMs);
      cluster.network.heal();
      if (options.crashes === true) await restart(cluster);
      isOver = true;
      await Promise.all(work);
      if (snapshotLogBytes !== undefined) await checkLogs(cluster, snapshotLogBytes);
    }
    cluster.network.tuning = reliableNetwork;
    await waitForApplied(cluster);
  });
}

/** Repartitions the servers for one round. The first partition deposes the leader; the rest are random. */
async function partition(cluster: ServerCluster): Promise<void> {
  // Wait until all nodes can vote; otherwise the majority side might be unable to elect a leader.
  do await cluster.sleep(2 * maxPauseMs);
  while (cluster.nodes.some(({ isJoining }) => isJoining));
  const deadline = cluster.clock.now + roundMs;
  const leader = await waitForLeader(cluster);
  const { term } = leader.core!;
  cluster.partition([leader]);
  while ((await waitForLeader(cluster)).core!.term === term) await cluster.sleep(maxPauseMs);
  while (cluster.clock.now < deadline) {
    cluster.partition(cluster.nodes.filter(() => cluster.operatorPrng.chance(0.5)));
    await cluster.sleep(electionMs + cluster.operatorPrng.between(0, 200));
  }
}

/** Restarts all servers with requests in flight. */
async function restart(cluster: ServerCluster): Promise<void> {
  while (!cluster.kind.clients.some((client) => client.hasPendingOperation))
    await cluster.sleep(0.5);
  for (const server of cluster.nodes) server.holdDown();
  await cluster.sleep(electionMs / 2);
  for (const server of cluster.nodes) server.letUp();
}

/** Runs one client for one round. */
async function write(
  cluster: ServerCluster,
  client: number,
  round: number,
  isOver: () => boolean,
  { randomKeys = false }: AppendsOptions,
): Promise<void> {
  const clerk = cluster.kind.clients[client]!;
  const own = `of ${client}`;
  let expected = "";
  let done = 0;
  await clerk.put(own, "");
  while (done < minWrites || !isOver()) {
    const value = `x ${client} ${round} ${done} y`;
    if (randomKeys) {
      const key = `shared ${cluster.operatorPrng.int(1, randomKeyCount)}`;
      const kind = cluster.operatorPrng.pick(["put", "append", "get"] as const);
      if (kind === "get") await clerk.get(key);
      else await clerk[kind](key, value);
    } else if (cluster.operatorPrng.chance(0.5)) {
      await clerk.append(own, value);
      expected += value;
    } else {
      assertValue(await clerk.get(own), expected);
    }
    done++;
    await cluster.sleep(cluster.operatorPrng.between(0, maxPauseMs));
  }
  assertValue(await clerk.get(own), expected);
  await clerk.put(own, "");
}

function assertValue(found: string | undefined, expected: string): void {
  if (found !== expected) throw new Error(`a client read ${found}, expected ${expected}`);
}

async function checkLogs(cluster: ServerCluster, snapshotLogBytes: number): Promise<void> {
  await cluster.sleep(electionMs / 2);
  if (cluster.nodes.every(({ snapshotBytes }) => snapshotBytes === 0))
    throw new Error("no server has taken a snapshot");
  const logBytes = Math.max(...cluster.nodes.map((server) => server.logBytes));
  if (logBytes > logBytesFactor * snapshotLogBytes)
    throw new Error(`the log has ${logBytes} bytes, but snapshotLogBytes is ${snapshotLogBytes}`);
}
