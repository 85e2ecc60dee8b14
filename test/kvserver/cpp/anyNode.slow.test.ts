/** Tests C++ clerks at the followers of a cluster. */

import { afterEach, expect, test, vi } from "vitest";
import { RpcError, RpcStatus } from "../../../rpc/index.js";
import { eventually } from "../../support/eventually.js";
import { startNodes } from "../../support/fixtures.js";
import type { InProcessCluster } from "../../support/inProcessCluster.js";
import { V1Process } from "./v1Process.js";

/** Avoids elections on a busy machine. */
const patient = {
  minElectionTimeoutMs: 1_000,
  maxElectionTimeoutMs: 3_000,
  requestTimeoutMs: 120_000,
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
    cluster.nodes.every((_, id) => cluster.node(id).server.machine.hasNativeVersion),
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
  expect(await cluster.get("log")).toBe("a;b;c;d;");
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
  expect(await cluster.get("log")).toBe("a;".repeat(6));
  await eventually("all sessions to close", async () => (await cluster.status()).sessions === 0);
});

test("a unique client's retries and late duplicates are applied once, at any node", async () => {
  await startNative();
  const clerk = new V1Process(at(leader), Buffer.from("unique"));
  await append(clerk, "a;");
  for (const id of [0, 1, 2]) {
    clerk.getServer = at(id);
    await retry(clerk, "a;");
  }
  await append(clerk, "b;");
  clerk.exit();
  clerk.requestId = 1;
  await retry(clerk, "a;");
  expect(await cluster.get("log")).toBe("a;b;");
});

test("a forwarded write that reaches the leader after a unique client's retry is not applied", async () => {
  await startNative();
  const clerk = new V1Process(at(follower), Buffer.from("unique"));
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
  expect(await cluster.get("log")).toBe("a;b;c;");
});

test("a stock clerk's write outlasts consensusTimeoutMs, and a stopping node completes it", async () => {
  await startNative();
  const { server } = cluster.node(follower);
  const { forwarding } = cluster.node(leader).server;
  const delayed = vi.spyOn(forwarding, "Propose").mockImplementation(() => {
    throw new RpcError(RpcStatus.UNAVAILABLE, "the link is down");
  });
  const pending = new V1Process(() => server).append("a;");
  const stopped = cluster.stop(follower);
  // This write starts later, and times out.
  const unique = new V1Process(() => server, Buffer.from("unique"));
  expect(await unique.append("x", "other")).toBe("ErrWrongLeader");
  expect(await new V1Process(() => server).append("b;")).toBe("ErrWrongLeader");
  delayed.mockRestore();
  expect(await pending).toBe("OK");
  await stopped;
  expect(await cluster.get("log")).toBe("a;");
});

test("followers return ErrWrongLeader with commandCodec=boost", async () => {
  await start({ commandCodec: "boost" });
  const clerk = new V1Process(at(follower));
  expect([await clerk.append("a;"), await clerk.get()]).toEqual([
    "ErrWrongLeader",
    "ErrWrongLeader",
  ]);
});
