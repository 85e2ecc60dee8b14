/** Tests C++ clerks at the followers of a cluster. */
import { afterEach, expect, test, vi } from "vitest";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { V1Process } from "./v1Process.js";

/** Avoids elections on a busy machine. */
const patient = {
  minElectionTimeoutMs: 1_000,
  maxElectionTimeoutMs: 3_000,
};

let cluster: InProcessCluster;
let leader: number;
let follower: number;

async function start(settings: Parameters<typeof startNodes>[1] = patient): Promise<void> {
  cluster = await startNodes(3, settings);
  leader = await cluster.leader();
  follower = (leader + 1) % 3;
}

async function startNative(): Promise<void> {
  await start();
  await eventually("native mode", async () =>
    cluster.nodes.every((_, id) => cluster.node(id).server.machine.isNative),
  );
}

const at = (id: number) => () => cluster.node(id).server;

/** Sends the next write, and retries it like a C++ clerk whose config file lists one node. */
async function append(clerk: V1Process, value: string): Promise<void> {
  clerk.requestId++;
  await retry(clerk, value);
}

function retry(clerk: V1Process, value: string): Promise<unknown> {
  return eventually("OK", async () => (await clerk.retry(value)) === "OK");
}

async function get(clerk: V1Process): Promise<string> {
  let reply = "";
  await eventually("a reply", async () => (reply = await clerk.get()) !== "ErrWrongLeader");
  return reply;
}

afterEach(() => void vi.restoreAllMocks());

test("a follower serves puts and gets, also across a leader change", async () => {
  await startNative();
  const clerk = new V1Process(at(follower));
  expect(await get(clerk)).toBe("ErrNoKey");
  await append(clerk, "a;");
  await append(new V1Process(at(leader)), "b;");
  expect(await get(clerk)).toBe("a;b;");
  await Promise.all([cluster.changeLeader(), append(clerk, "c;")]);
  await append(clerk, "d;");
  expect(await cluster.getString("log")).toBe("a;b;c;d;");
});

test("identical writes of processes at different nodes are all applied, and their sessions are closed", async () => {
  await startNative();
  const clerks = [0, 1, 2].map((id) => new V1Process(at(id)));
  for (const clerk of clerks) await append(clerk, "a;");
  for (const clerk of clerks) clerk.exit();
  for (const id of [0, 1, 2]) {
    const clerk = new V1Process(at(id));
    await append(clerk, "a;");
    clerk.exit();
  }
  expect(await cluster.getString("log")).toBe("a;".repeat(6));
  await eventually("all sessions to close", async () => (await cluster.status()).Sessions === 0);
});

test("a retry at another node is deduplicated, although the process has a session there", async () => {
  await startNative();
  const clerk = new V1Process(at(leader));
  await append(clerk, "a;");
  // A failed call makes a C++ clerk try the next node.
  vi.spyOn(cluster.node(leader).raft, "status").mockReturnValueOnce({ role: "candidate" } as never);
  expect(await clerk.get()).toBe("ErrWrongLeader");
  clerk.getServer = at(follower);
  await append(clerk, "b;");
  await cluster.stop(follower);
  clerk.getServer = at(leader);
  await retry(clerk, "b;");
  await append(clerk, "c;");
  expect(await cluster.getString("log")).toBe("a;b;c;");
});

test("a forwarded write that reaches the leader after the client's retry is not applied", async () => {
  await startNative();
  const clerk = new V1Process(at(follower));
  await append(clerk, "a;");
  const forwarding = cluster.node(leader).server.forwarding;
  const delayed = vi.spyOn(forwarding, "Propose").mockReturnValue({});
  expect(await clerk.append("b;")).toBe("ErrWrongLeader");
  await eventually("the write to be forwarded", async () => delayed.mock.calls.length > 0);
  const [late] = delayed.mock.calls;
  delayed.mockRestore();
  clerk.getServer = at(leader);
  await retry(clerk, "b;");
  await forwarding.Propose(...late!);
  await append(clerk, "c;");
  expect(await cluster.getString("log")).toBe("a;b;c;");
});

test("followers return ErrWrongLeader with commandCodec=boost", async () => {
  await start({ commandCodec: "boost" });
  const clerk = new V1Process(at(follower));
  expect([await clerk.append("a;"), await clerk.get()]).toEqual([
    "ErrWrongLeader",
    "ErrWrongLeader",
  ]);
});
