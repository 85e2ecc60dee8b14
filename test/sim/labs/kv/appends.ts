import { isThorough } from "../../../support/thorough.js";
import { electionMs, KvLab } from "./kvLab.js";

export interface AppendsOptions {
  readonly seed: number;
  readonly clients: number;
  readonly servers?: number;
  readonly unreliable?: boolean;
  /** All servers restart at the end of each round. */
  readonly crashes?: boolean;
  /** The servers are split at random while the clients write. */
  readonly partitions?: boolean;
  readonly snapshotLogBytes?: number;
  /** Clients share their keys. */
  readonly randomKeys?: boolean;
}

const rounds = isThorough ? 2 : 1;
const roundMs = 3_000;
/** The longest pause between two operations of a client. Pauses keep the check of the history fast. */
const maxPauseMs = 150;
/** The fewest writes of a client in a round. */
const minWrites = 3;
const randomKeyCount = 10;
/** The log may be so many times as long as `snapshotLogBytes`, as in the course. */
export const logBytesFactor = 8;

/** Clients write, and read what they wrote, while servers fail. Returns the number of writes. */
export async function checkAppends(options: AppendsOptions): Promise<number> {
  const { seed, clients, servers = 5, unreliable = false, snapshotLogBytes } = options;
  const log = snapshotLogBytes === undefined ? {} : { snapshotLogBytes };
  const lab = new KvLab(seed, { servers, clients, unreliable, ...log });
  let writes = 0;
  await lab.play(async () => {
    for (let round = 0; round < rounds; round++) {
      let isOver = false;
      const work = lab.clients.map((_, client) => write(lab, client, round, () => isOver, options));
      if (options.partitions === true) await partition(lab);
      else await lab.sleep(roundMs);
      lab.heal();
      if (options.crashes === true) await restart(lab);
      isOver = true;
      const counts = await Promise.all(work);
      writes += counts.reduce((sum, count) => sum + count, 0);
      if (snapshotLogBytes !== undefined) await checkLogs(lab, snapshotLogBytes);
    }
    lab.setReliable();
    await lab.allApplied();
  });
  return writes;
}

/** Splits the servers again and again for a round. The first split deposes the leader; the others are random. */
async function partition(lab: KvLab): Promise<void> {
  // Nodes that have not been admitted yet could not elect another leader.
  do await lab.sleep(2 * maxPauseMs);
  while (lab.servers.some(({ isJoining }) => isJoining));
  const deadline = lab.cluster.clock.now + roundMs;
  const leader = await lab.leader();
  const { term } = leader.core!;
  lab.split([leader]);
  while ((await lab.leader()).core!.term === term) await lab.sleep(maxPauseMs);
  while (lab.cluster.clock.now < deadline) {
    lab.split(lab.servers.filter(() => lab.prng.chance(0.5)));
    await lab.sleep(electionMs + lab.prng.between(0, 200));
  }
}

/** Restarts all servers while requests are under way. */
async function restart(lab: KvLab): Promise<void> {
  while (!lab.clients.some((client) => client.hasPendingOperation)) await lab.sleep(0.5);
  lab.crashAll();
  await lab.sleep(electionMs / 2);
  lab.startAll();
}

/** One round of one client; returns the number of writes. */
async function write(
  lab: KvLab,
  client: number,
  round: number,
  isOver: () => boolean,
  { randomKeys = false }: AppendsOptions,
): Promise<number> {
  const clerk = lab.clients[client]!;
  const own = `of ${client} in ${round}`;
  let expected = "";
  let done = 0;
  await clerk.put(own, "");
  while (done < minWrites || !isOver()) {
    const value = `x ${client} ${round} ${done} y`;
    if (randomKeys) {
      const key = `shared ${lab.prng.int(1, randomKeyCount)}`;
      const kind = lab.prng.pick(["put", "append", "get"] as const);
      if (kind === "get") await clerk.get(key);
      else await clerk[kind](key, value);
    } else if (lab.prng.chance(0.5)) {
      await clerk.append(own, value);
      expected += value;
    } else {
      mustEqual(await clerk.get(own), expected);
    }
    done++;
    await lab.sleep(lab.prng.between(0, maxPauseMs));
  }
  mustEqual(await clerk.get(own), expected);
  return done;
}

function mustEqual(found: string | undefined, expected: string): void {
  if (found !== expected) throw new Error(`a client finds ${found}, not ${expected}`);
}

async function checkLogs(lab: KvLab, snapshotLogBytes: number): Promise<void> {
  await lab.sleep(electionMs / 2);
  if (lab.servers.every(({ snapshotBytes }) => snapshotBytes === 0))
    throw new Error("no server has taken a snapshot");
  const { logBytes } = lab;
  if (logBytes > logBytesFactor * snapshotLogBytes)
    throw new Error(`a log of ${logBytes} bytes, though snapshots come every ${snapshotLogBytes}`);
}
