import { on } from "node:events";
import { readdirSync } from "node:fs";
import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import type { StartNodeOptions } from "../../embed/index.js";
import { KiB } from "../../lib/bytes.js";
import { eventually, waitTimeoutMs } from "../support/eventually.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { hasTool } from "../support/tools.js";
import { FailingDisk } from "../system/processes/failingDisk.js";
import { planInstances } from "./instances.js";

const program = fileURLToPath(new URL("threadPoolApp.mjs", import.meta.url));
const smallFiles = { segmentBytes: 256 * KiB, snapshotLogBytes: 512 * KiB, trailingEntries: 0 };

/** A process of threadPoolApp.mjs, whose pool has a single thread. */
class Application extends Subprocess {
  readonly options: StartNodeOptions;
  readonly disk: FailingDisk;
  #nextId = 0;

  static async start(options: StartNodeOptions): Promise<Application> {
    const shells: string[] = [];
    const disks = await FailingDisk.install({ dir: tempDir(), nodes: [options], shells });
    if (typeof disks === "string") throw new Error(disks);
    const application = new Application(options, disks[0]!, shells[0]!);
    await application.prints("application started");
    return application;
  }

  private constructor(options: StartNodeOptions, disk: FailingDisk, shell: string) {
    const json = JSON.stringify({ ...options, clerk: { timeoutMs: waitTimeoutMs } });
    const env = { ...process.env, UV_THREADPOOL_SIZE: "1", UV_USE_IO_URING: "0" };
    const args = ["-c", `${shell}; exec "$@"`, "sh", process.execPath, program, json];
    super(args, { env, stdio: ["ignore", "pipe", "pipe", "ipc"] }, "sh");
    this.options = options;
    this.disk = disk;
  }

  async call(command: string, argument?: unknown): Promise<unknown> {
    const id = this.#nextId++;
    this.child.send({ id, command, argument });
    for await (const [message] of on(this.child, "message")) {
      const reply = message as { id: number; value?: unknown; error?: string };
      if (reply.id !== id) continue;
      if (reply.error !== undefined) throw new Error(reply.error);
      return reply.value;
    }
    throw new Error(`no reply to ${command}`);
  }

  async kill(): Promise<void> {
    this.child.kill("SIGKILL");
    await this.exitCode;
  }

  listSegments(): string[] {
    const names = readdirSync(this.options.dataDir, { recursive: true, encoding: "utf8" });
    return names.filter((name) => name.endsWith(".log")).sort();
  }
}

function callAll(applications: Application[], command: string): Promise<unknown[]> {
  return Promise.all(applications.map((application) => application.call(command)));
}

/** Starts three applications, blocks their pools, and kills the leader. */
async function loseLeader(settings: NonNullable<StartNodeOptions["settings"]>) {
  const plans = await planInstances(3);
  const all = await Promise.all(plans.map((plan) => Application.start({ ...plan, settings })));
  await callAll(all, "ready");
  await callAll(all, "blockPool");
  const lost = await eventually("a leader", async () => {
    return all[(await callAll(all, "isLeader")).indexOf(true)];
  });
  await lost.kill();
  return { lost, others: all.filter((application) => application !== lost) };
}

/** Pauses the others meanwhile, so that the node can't catch up before its pool is blocked. */
async function restartBlocked(lost: Application, others: Application[]): Promise<Application> {
  for (const { child } of others) child.kill("SIGSTOP");
  const restarted = await Application.start(lost.options);
  await restarted.call("blockPool");
  for (const { child } of others) child.kill("SIGCONT");
  return restarted;
}

async function startSingle(): Promise<Application> {
  const application = await Application.start({ dataDir: tempDir(), settings: smallFiles });
  await application.call("ready");
  return application;
}

const canInjectFaults = process.platform === "linux" && hasTool("gcc");

describe.runIf(canInjectFaults)("while the applications block their thread pools", () => {
  test("the nodes elect, write, read, compact, transfer a snapshot and remove a member", async () => {
    const { lost, others } = await loseLeader(smallFiles);
    const writer = others[0]!;
    const [first] = writer.listSegments();
    await writer.call("put", 30);
    await eventually("compaction", async () =>
      others.every((other) => other.listSegments()[0] !== first),
    );

    const restarted = await restartBlocked(lost, others);
    await eventually("a snapshot transfer", async () =>
      others.some(({ out }) => out.includes("installed: true")),
    );
    expect(await restarted.call("get")).toBe(30);
    expect(await restarted.call("isPoolBlocked")).toBe(true);

    await writer.call("remove", await restarted.call("id"));
    await eventually("the removal", async () => (await writer.call("countMembers")) === 2);
    expect(await callAll(others, "isPoolBlocked")).toEqual([true, true]);
  });

  test("a follower catches up from the leader's disk, whose reads do not delay writes", async () => {
    const { lost, others } = await loseLeader({ snapshotLogBytes: -1 });
    await others[0]!.call("put", 40);
    for (const { disk } of others) await disk.stall("pread", ".log");
    const restarted = await restartBlocked(lost, others);
    await eventually("a read of the log", async () => others.some(({ disk }) => disk.hasStalled));
    await others[0]!.call("put", 1);
    for (const { disk } of others) await disk.resume();

    // The next write needs the restarted node for its quorum.
    await others[1]!.kill();
    await restarted.call("put", 2);
    expect(await restarted.call("get")).toBe(2);
    expect(await callAll([others[0]!, restarted], "isPoolBlocked")).toEqual([true, true]);
  });
});

describe.runIf(canInjectFaults)("on a faulty disk", () => {
  test("a stalled log sync blocks neither the application's pool nor the node's event loop", async () => {
    const application = await startSingle();
    await application.call("put", 1);
    await application.disk.stall("fdatasync", application.listSegments()[0]!);
    const put = application.call("put", 2);
    await eventually("the sync to stall", async () => application.disk.hasStalled);
    expect(await application.call("usePool")).toBe(true);
    expect(await application.call("listOthers")).toBe("abcd");
    await application.disk.resume();
    await put;
  });

  test("a stalled snapshot sync delays neither writes nor new segments", async () => {
    const application = await startSingle();
    await application.disk.stall("fdatasync", "snapshot-");
    await application.call("put", 10);
    await eventually("the sync to stall", async () => application.disk.hasStalled);
    const segments = application.listSegments().length;
    await application.call("put", 10);
    expect(application.listSegments().length).toBeGreaterThan(segments);
  });

  test.each([
    ["fdatasync", "EIO", ".log", "IO"],
    ["pwrite", "ENOSPC", ".log.tmp", "DISK_FULL"],
  ] as const)("%s failing with %s stops the node", async (call, errno, file, code) => {
    const application = await startSingle();
    await application.disk.fail(call, errno, file);
    await expect(application.call("put", 20)).rejects.toThrow("closed");
    await application.prints(`failed with ${code}:`);
    expect(application.out).toContain(errno);
  });
});
