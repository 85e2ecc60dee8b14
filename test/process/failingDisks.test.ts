/**
 * The disk of one node fails. The node must end and say why, the other nodes must keep working without
 * losing an acknowledged write, and the node must work again after a restart.
 */
import { mkdir, readFile, rm, writeFile } from "node:fs/promises";
import path from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { Clerk } from "../../clerk/index.js";
import { exitCodes } from "../../lib/commandLine.js";
import { callPauseMs, eventually, patienceMs } from "../support/eventually.js";
import { Tmpfs } from "../support/tmpfs.js";
import { leaderOf, ProcessCluster, type NodeProcess } from "../support/processCluster.js";
import { FailingDisk, type DiskCall } from "./failingDisk.js";

/** Small, so that the nodes often make segments and snapshots. */
const options = [
  "snapshotLogBytes=200000",
  "trailingEntries=10",
  "segmentBytes=65536",
  "diskReserveBytes=0",
];
const filling = Buffer.alloc(4_000, "f");

let cluster: ProcessCluster;
let clerk: Clerk;
let appenders = 0;

async function createCluster(): Promise<void> {
  cluster = await ProcessCluster.create(3, options);
  clerk = new Clerk(cluster.nodes, { timeoutMs: patienceMs });
}

/** Appends numbers to one key in order, and fills the log. */
class Appender {
  readonly key = `marks${++appenders}`;
  acknowledged = "";
  #count = 0;
  #stopping = false;
  readonly #done: Promise<void>;

  constructor() {
    this.#done = this.#run();
    // `stop` reports a failure.
    this.#done.catch(() => {});
  }

  /** Waits until `by` more appends are acknowledged. */
  async advances(by: number): Promise<void> {
    const goal = this.#count + by;
    await eventually(`${by} more appends`, async () => this.#count >= goal);
  }

  async stop(): Promise<void> {
    this.#stopping = true;
    await this.#done;
  }

  async #run(): Promise<void> {
    while (!this.#stopping) {
      await clerk.append(this.key, `${this.#count};`);
      this.acknowledged += `${this.#count++};`;
      // New keys: with a history of replaced values, a snapshot would wait for much more log.
      await clerk.put(`filling ${this.key} ${this.#count}`, filling);
      await new Promise((resolve) => setTimeout(resolve, callPauseMs));
    }
  }
}

async function pick(role: "leader" | "follower"): Promise<number> {
  const id = await leaderOf(clerk);
  return role === "leader" ? id : (id + 1) % 3;
}

async function expectEnd(node: NodeProcess, code: number, line: RegExp): Promise<void> {
  expect(await node.exited).toEqual({ code, signal: null });
  expect(node.errors.split("\n"), "one line").toHaveLength(2);
  expect(node.errors).toMatch(line);
  cluster.processes.delete(node.id);
}

/** Checks that node `id` works again: with another node paused, the cluster needs its vote. */
async function expectBack(id: number, appender: Appender): Promise<void> {
  await appender.advances(20);
  const other = cluster.processes.get((id + 1) % 3)!.child;
  other.kill("SIGSTOP");
  await appender.advances(20);
  other.kill("SIGCONT");
  await appender.stop();
  expect(await clerk.getString(appender.key)).toBe(appender.acknowledged);
}

interface Case {
  readonly who: "leader" | "follower";
  readonly call: DiskCall;
  readonly errno: "EIO" | "ENOSPC";
  /** Part of the file's path. */
  readonly file: string;
  readonly line: RegExp;
  readonly rebuild: boolean;
}

const ofLog = String.raw`\(/.*/wal-\d+\.log(\.tmp)?\)\n$`;
const ofSnapshot = String.raw`\(/.*/snapshot-\d+-\d+\.local\.tmp\)\n$`;

const cases: Case[] = [
  {
    who: "follower",
    call: "fdatasync",
    errno: "EIO",
    file: ".log",
    line: new RegExp(`^node \\d stopped: disk I/O error: sync failed with EIO ${ofLog}`),
    rebuild: false,
  },
  {
    who: "follower",
    call: "pwrite",
    errno: "ENOSPC",
    file: ".log",
    line: new RegExp(`^node \\d stopped: the disk is full: write failed with ENOSPC ${ofLog}`),
    rebuild: true,
  },
  {
    who: "leader",
    call: "fdatasync",
    errno: "EIO",
    file: ".log",
    line: new RegExp(`^node \\d stopped: disk I/O error: sync failed with EIO ${ofLog}`),
    rebuild: true,
  },
  {
    who: "leader",
    call: "pwrite",
    errno: "EIO",
    file: ".log",
    line: new RegExp(`^node \\d stopped: disk I/O error: write failed with EIO ${ofLog}`),
    rebuild: false,
  },
  {
    who: "leader",
    call: "fdatasync",
    errno: "ENOSPC",
    file: "snapshot-",
    line: new RegExp(`^node \\d stopped: the disk is full: sync failed with ENOSPC ${ofSnapshot}`),
    rebuild: false,
  },
];

describe("a disk that fails", () => {
  const disks: FailingDisk[] = [];

  beforeAll(async () => {
    await createCluster();
    for (const id of [0, 1, 2]) {
      const disk = await FailingDisk.make(cluster.dir, id);
      if (typeof disk === "string") return;
      disks.push(disk);
    }
  });
  afterAll(destroyCluster);

  beforeEach(({ skip }) => {
    skip(disks.length < 3);
    // Also the nodes that an earlier test has left down because it failed.
    for (const id of [0, 1, 2]) if (cluster.processes.get(id)?.child.exitCode !== null) start(id);
  });

  function start(id: number, extra: readonly string[] = []): NodeProcess {
    return cluster.start(id, extra, disks[id]!.shell);
  }

  test.each(cases)("$call with $errno on $file of a $who", async (one) => {
    const appender = new Appender();
    const id = await pick(one.who);
    const node = cluster.processes.get(id)!;
    await disks[id]!.fail(one.call, one.errno, one.file);
    const code = one.errno === "EIO" ? exitCodes.diskFailed : exitCodes.diskFull;
    await expectEnd(node, code, one.line);
    await appender.advances(20);
    const again = start(id, one.rebuild ? ["--rebuild"] : []);
    if (one.rebuild)
      await eventually("the node to vote", async () => again.output.includes("can now vote"));
    await expectBack(id, appender);
  });

  test("pread with EIO while a node starts", async () => {
    const appender = new Appender();
    const id = await pick("follower");
    await cluster.stop(id, "SIGKILL");
    await disks[id]!.fail("pread", "EIO", ".log");
    const line = new RegExp(`^mprpc: disk I/O error: read failed with EIO ${ofLog}`);
    await expectEnd(start(id), exitCodes.diskFailed, line);
    await appender.advances(20);
    start(id);
    await expectBack(id, appender);
  });

  test("a leader whose disk stalls gives up leadership, and follows when the disk works again", async () => {
    const appender = new Appender();
    const id = await pick("leader");
    const node = cluster.processes.get(id)!;
    await disks[id]!.stall("fdatasync", ".log");
    await eventually("another leader", async () => (await pick("leader")) !== id);
    await appender.advances(20);
    await disks[id]!.goOn();
    await expectBack(id, appender);
    expect(node.child.exitCode).toBeNull();
  });
});

describe("a disk that is full", () => {
  const disks: Tmpfs[] = [];

  beforeAll(async () => {
    await createCluster();
    for (const id of [0, 1, 2]) {
      await mkdir(folder(id), { recursive: true });
      const mounted = await Tmpfs.mount(folder(id), 4_096);
      if (typeof mounted === "string") return;
      disks.push(mounted);
    }
    cluster.startAll();
  });
  afterAll(async () => {
    await cluster.stopAll("SIGKILL");
    for (const disk of disks) await disk.unmount();
    await destroyCluster();
  });
  beforeEach(({ skip }) => skip(disks.length < 3));

  test.each(["follower", "leader"] as const)("of a %s", async (who) => {
    const appender = new Appender();
    await appender.advances(20);
    const id = await pick(who);
    const node = cluster.processes.get(id)!;
    await fill(ballastOf(id));
    const line = /^node \d stopped: the disk is full: \w+ failed with ENOSPC \(\/.*\)\n$/;
    await expectEnd(node, exitCodes.diskFull, line);
    await appender.advances(20);
    await rm(ballastOf(id));
    cluster.start(id);
    await expectBack(id, appender);
  });
});

async function destroyCluster(): Promise<void> {
  await clerk.close();
  await cluster.destroy();
}

function folder(id: number): string {
  return path.join(cluster.dataDir, `node${id}`);
}

function ballastOf(id: number): string {
  return path.join(folder(id), "ballast");
}

/** Fills the disk that `file` is on. */
async function fill(file: string): Promise<void> {
  const failure = writeFile(file, Buffer.alloc(5_000_000));
  await expect(failure).rejects.toMatchObject({ code: "ENOSPC" });
  expect((await readFile(file)).length).toBeGreaterThan(0);
}
