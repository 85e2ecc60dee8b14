/** The rules that hold for every public method of a Clerk, against real nodes. */

import { AsyncLocalStorage, createHook } from "node:async_hooks";
import { afterAll, assert, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import { Clerk, ClerkError, type CallOptions, type ClerkSettings } from "../../clerk/index.js";
import { RaftServerRpcUtil } from "../../clerk/raftServerRpcUtil.js";
import { realEnvironment } from "../../lib/environment.js";
import { OperationKind } from "../../proto/keyValue.js";
import { MprpcChannel } from "../../rpc/index.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster, quickElections } from "../support/inProcessCluster.js";
import { Tunnel } from "../support/tunnel.js";
import {
  infallibleMethods,
  keyMethods,
  methods,
  quorumMethods,
  type Method,
  type Scene,
} from "./methods.js";

let cluster: InProcessCluster;
let admin: Clerk;
let scenes = 0;
beforeAll(async () => {
  cluster = await InProcessCluster.start(3);
  admin = cluster.clerk();
});
afterAll(() => cluster.close());

/** The Clerk reaches only a follower, and has no timeout of its own. */
async function prepare(
  name: string,
  settings?: ClerkSettings,
): Promise<Scene & { tunnel: Tunnel }> {
  const key = `key${++scenes}`;
  await admin.put(key, "1");
  let learner = 0;
  if (name.startsWith("ClusterMembers")) {
    for (const { id } of (await admin.members.list()).members.slice(3))
      await admin.members.remove(id);
    learner = (await admin.members.add("127.0.0.1:1", { learner: true })).id;
  }
  const tunnel = await Tunnel.to(cluster.nodes[await cluster.follower()]!);
  const clerk = new Clerk(tunnel.address, { discover: false, timeoutMs: Infinity, ...settings });
  onTestFinished(() => {
    tunnel.passesReply = () => true;
    tunnel.reset();
    return clerk.close();
  });
  return { clerk, key, learner, address: "127.0.0.1:2", tunnel };
}

async function applicationFunction(
  method: Method,
  scene: Scene,
  options: CallOptions,
): Promise<ClerkError | undefined> {
  try {
    await method(scene, options);
    return undefined;
  } catch (error) {
    assert.instanceOf(error, ClerkError);
    assert.include(error.stack, "applicationFunction");
    return error;
  }
}

async function readState({ key }: Scene): Promise<unknown> {
  const entries = await admin.list({ prefix: key }).toArray();
  return [
    entries.map((each) => each.revision),
    (await admin.members.list()).index,
    await admin.setRetention({}),
  ];
}

describe.each(Object.entries(methods))("%s", (name, method) => {
  it("works through a follower, and leaves no timer or socket in the caller's context", async () => {
    const scene = await prepare(name);
    const context = new AsyncLocalStorage<boolean>();
    const captured: string[] = [];
    const hook = createHook({
      init(_id, type) {
        if (context.getStore() && /Timeout|TCP/.test(type)) captured.push(new Error(type).stack!);
      },
    }).enable();
    await context.run(true, method, scene, { timeoutMs: 60_000 }).finally(() => hook.disable());
    context.disable();
    expect(captured).toEqual([]);
  });

  it("succeeds if its connection breaks before the reply", async () => {
    const scene = await prepare(name);
    await scene.clerk.put("session", "");
    scene.tunnel.passesReply = () => {
      scene.tunnel.reset();
      scene.tunnel.passesReply = () => true;
      return false;
    };
    await method(scene, {});
    expect([undefined, "1", "2", "10"]).toContain(await admin.get(scene.key));
  });

  it.each([0, 1])("is truthful about its outcome if only %d replies arrive", async (replies) => {
    // Once the function of `withLock` has run, the release has the Clerk's timeout.
    const scene = await prepare(name, replies === 0 ? {} : { timeoutMs: 100 });
    await scene.clerk.put("session", "", { timeoutMs: Infinity });
    const before = await readState(scene);
    let left = replies;
    scene.tunnel.passesReply = () => left-- > 0;
    const error = await applicationFunction(method, scene, { timeoutMs: 40 });
    expect(replies === 0 ? ["TIMEOUT"] : ["TIMEOUT", undefined]).toContain(error?.code);
    if (error?.mayHaveHappened === false) assert.deepEqual(await readState(scene), before);
  });

  it("gives all its requests one deadline", async () => {
    let now = 0;
    const deadlines = new Set([600_000]);
    const scene = await prepare(name, {
      attemptTimeoutMs: 3_600_000,
      environment: { ...realEnvironment, now: () => now },
      connect(address, rpc, credentials) {
        const node = new RaftServerRpcUtil(
          "node",
          new MprpcChannel({ ...rpc, ...address, credentials }),
        );
        const [read, write] = [node.read.bind(node), node.write.bind(node)];
        node.read = (request, timeoutMs, done) => {
          deadlines.add(now++ + timeoutMs);
          return read(request, timeoutMs, done);
        };
        node.write = (request, timeoutMs, done) => {
          if (request.operations?.[0]?.kind !== OperationKind.revoke)
            deadlines.add(now++ + timeoutMs);
          return write(request, timeoutMs, done);
        };
        return node;
      },
    });
    await method(scene, { timeoutMs: 600_000 });
    expect([...deadlines]).toEqual([600_000]);
  });

  it("ends when its signal is aborted, or the Clerk is closed", async () => {
    const scene = await prepare(name, { timeoutMs: 20 });
    scene.tunnel.passesReply = () => false;
    const canceled = applicationFunction(method, scene, {
      timeoutMs: Infinity,
      signal: AbortSignal.timeout(5),
    });
    expect(await canceled).toMatchObject({ code: "CANCELLED", mayHaveHappened: false });
    const closed = applicationFunction(method, scene, { timeoutMs: Infinity });
    await scene.clerk.close();
    expect(await closed).toMatchObject({ code: "CLOSED", mayHaveHappened: false });
  });
});

it.each(Object.entries(infallibleMethods))(
  "%s resolves during an outage",
  async (name, prepareCall) => {
    const scene = await prepare(name);
    const call = await prepareCall(scene);
    scene.tunnel.passesReply = () => false;
    expect(await Promise.allSettled([call()])).toMatchObject([{ status: "fulfilled" }]);
  },
);

describe("without a quorum", () => {
  let minority: InProcessCluster;
  let clerk: Clerk;
  beforeAll(async () => {
    minority = await InProcessCluster.start(3, quickElections);
    clerk = minority.clerk();
    await clerk.put("flag", "on");
    await minority.stopAll(await minority.leader());
    await eventually(
      "the leader steps down",
      async () => (await clerk.members.list()).leader === undefined,
    );
  });
  afterAll(() => minority.close());

  it.each(Object.entries(quorumMethods))("%s names the cause and the key", async (name, method) => {
    const scene = { clerk, key: "the-key", learner: 1, address: "127.0.0.1:2" };
    const error = (await applicationFunction(method, scene, { timeoutMs: 40 }))!;
    expect(error.message).toContain("needs a quorum (2 of 3 voters)");
    expect(error.message).toContain("npx mprpc-raft docs troubleshooting no-leader");
    expect(error.message).not.toContain("not the leader");
    expect(/may (have|still)/.test(error.message)).toBe(error.mayHaveHappened);
    if (name in keyMethods)
      for (const text of [error.key, error.message]) assert.include(text, "the-key");
  });

  it("a new Clerk can read locally", async () => {
    const [other, options] = [minority.clerk(), { consistency: "local" } as const];
    expect(await other.get("flag", options)).toBe("on");
    expect(await other.list(undefined, options).toArray()).toMatchObject([{ value: "on" }]);
    const { value } = await other.watch("flag", { ...options, initial: true }).next();
    expect(value).toMatchObject({ type: "reset", entries: [{ value: "on" }] });
  });
});
