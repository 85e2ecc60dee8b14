import { once } from "node:events";
import { createServer } from "node:net";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { clerkDefaults } from "../../clerk/options.js";
import {
  createNode,
  liveMap,
  Queue,
  register,
  type EmbeddedNode,
  type StartNodeOptions,
} from "../../embed/index.js";
import { LocalRoute, openLocalChannel } from "../../embed/localClerk.js";
import { LocalNode_Stub } from "../../proto/index.js";
import { waitTimeoutMs } from "../support/eventually.js";
import { listenOnLoopback } from "../support/listen.js";
import { tempDir } from "../support/tempDir.js";
import { planInstances, runProgram, secret, start, startProcess } from "./instances.js";

function create(options: StartNodeOptions): EmbeddedNode {
  const node = createNode({ ...options, clerk: { timeoutMs: waitTimeoutMs } });
  onTestFinished(() => node.close().catch(() => {}));
  return node;
}

/** Returns the options with which a node gets `role`. */
async function prepare(role: string): Promise<StartNodeOptions> {
  if (role === "owner") return { dataDir: path.join(tempDir(), "new") };
  const [member] = await planInstances(1);
  await startProcess(member!);
  return role === "attached" ? member! : { ...member!, dataDir: tempDir(), address: "127.0.0.1:1" };
}

const invalid = (): StartNodeOptions => ({ dataDir: tempDir(), settings: { heartbeatMs: -1 } });

test.each(["owner", "attached", "client"])("early calls keep their order: %s", async (role) => {
  const options = await prepare(role);
  const roles: string[] = [];
  const node = create(options).on("role", (it) => roles.push(it));
  const { clerk } = node;
  const queue = new Queue<string>(clerk, "jobs");
  const [, , value, job] = await Promise.all([
    clerk.append("k", "a"),
    clerk.append("k", "b"),
    clerk.get("k"),
    new Promise((resolve) => queue.work(({ message }) => resolve(message))),
    clerk.withLock("l", () => queue.enqueue("job")),
    node.ready(),
  ]);
  expect([value, job, node.role, roles]).toEqual(["ab", "job", role, []]);
  await node.close();

  const brief = create(options);
  await Promise.all([brief.clerk.append("k", "c"), brief.close()]);
  expect(await create(options).clerk.get("k")).toBe("abc");
});

test("the attempts that fail during a start don't make a later one fail", async () => {
  const dataDir = tempDir();
  await start({ dataDir });
  const route = new LocalRoute(dataDir);
  const channel = openLocalChannel(route);
  onTestFinished(() => channel.close());
  const stub = new LocalNode_Stub(channel);
  route.isStarting = true;
  for (let attempt = 0; attempt < 10; attempt++) {
    channel.connectNow();
    await expect(stub.Describe({})).rejects.toThrow("the node is starting");
  }
  route.isStarting = false;
  await sleep(clerkDefaults.minBackoffMs);
  expect(await stub.Describe({})).toMatchObject({ is_open: true });
});

function callEverything(node: EmbeddedNode) {
  const { clerk } = node;
  return Promise.allSettled([
    node.ready(),
    node.status(),
    clerk.get("k"),
    clerk.put("k", ""),
    clerk.update("k", () => ""),
    clerk.list().toArray(),
    clerk.lease(),
    clerk.withLock("l", () => {}),
    clerk.election("e").campaign(""),
    clerk.watch("k").next(),
    liveMap(clerk),
    register(clerk, "r", ""),
  ]);
}

test("a failed start is an error event, and the cause of each pending and later call's error", async () => {
  const server = createServer();
  onTestFinished(() => void server.close());
  const address = `127.0.0.1:${await listenOnLoopback(server)}`;
  for (const options of [invalid(), { dataDir: tempDir(), address, peers: [address], secret }]) {
    const node = create(options);
    const [[cause], pending] = await Promise.all([once(node, "error"), callEverything(node)]);
    expect(String(cause)).toMatch(/heartbeatMs|EADDRINUSE/);
    const errors = [...pending, ...(await callEverything(node))].map(
      (it) => (it as PromiseRejectedResult).reason,
    );
    expect(errors.map((it, at) => `${at} ${it.code} ${it.cause === cause}`)).toEqual(
      errors.map((_, at) => `${at} CLOSED true`),
    );
  }
});

test("a process that is rejected sends no call to the directory's node", async () => {
  const [member] = await planInstances(1);
  const { clerk } = await start({ dataDir: member!.dataDir });
  for (const options of [
    member!,
    {
      ...invalid(),
      dataDir: member!.dataDir,
      address: member!.address,
      peers: member!.peers,
      secret,
    },
  ]) {
    const node = create(options).on("error", () => {});
    await expect(node.clerk.put("stray", "")).rejects.toMatchObject({
      code: "CLOSED",
      mayHaveHappened: false,
      cause: { name: "ConfigError" },
    });
  }
  expect(await clerk.has("stray")).toBe(false);
});

test("close rejects in place of the event, and an aborted signal only closes the node", async () => {
  const failing = create(invalid());
  const cause = { name: "ConfigError" };
  expect(await Promise.allSettled([failing.clerk.put("k", ""), failing.close()])).toMatchObject([
    { reason: { cause } },
    { reason: cause },
  ]);
  const controller = new AbortController();
  const node = create({ dataDir: tempDir(), signal: controller.signal });
  controller.abort();
  await once(node, "close");
  await expect(node.ready()).rejects.toMatchObject({ code: "CLOSED", cause: undefined });
});

const runUnused = (options: object) =>
  runProgram(
    `import { createNode } from "mprpc-raft"; createNode(${JSON.stringify(options)});`,
  ).result();

test("an unknown option throws, an unused node lets the process end, and a failed one ends it", async () => {
  expect(() => createNode({ datadir: "a" } as never)).toThrow('createNode has no option "datadir"');
  expect(await runUnused({ dataDir: tempDir() })).toMatchObject({ code: 0, err: "" });
  expect(await runUnused(invalid())).toMatchObject({
    code: 1,
    err: expect.stringContaining("heartbeatMs"),
  });
});
