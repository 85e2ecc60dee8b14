/** Starts with a configuration that does not describe the data directory, and correct starts that resemble them. */

import { cp, readdir, rm } from "node:fs/promises";
import net from "node:net";
import path from "node:path";
import { pipeline } from "node:stream";
import { describe, expect, it, onTestFinished } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { createBootstrap } from "../../../cluster/node/nodeBootstrap.js";
import { formatConfigFile, MprpcConfig } from "../../../config/mprpcConfig.js";
import { startNode } from "../../../embed/index.js";
import { defaultSettings } from "../../../embed/testing/localCluster.js";
import { startKvNode, type KvNodeConfig } from "../../../kvserver/kvNode.js";
import { readSettings } from "../../../kvserver/settings.js";
import { silentLogger } from "../../../lib/logger.js";
import { planInstances, start, whenReady } from "../../embed/instances.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { listenOnLoopback } from "../../support/listen.js";
import { tempDir } from "../../support/tempDir.js";

type Address = { readonly host: string; readonly port: number };

const findFreeAddresses = async (count: number): Promise<Address[]> =>
  (await freePorts(count)).map((port) => ({ host: "127.0.0.1", port }));

/** Starts node `id` of a config file that lists `nodes`. */
async function run(
  dataDir: string,
  nodes: readonly Address[],
  id: number,
  flags: Partial<KvNodeConfig["bootstrap"]> = {},
) {
  const lines = Object.entries(defaultSettings).map(([key, value]) => `${key}=${value}\n`);
  const config = MprpcConfig.parse(formatConfigFile(nodes) + lines.join(""), "nodes.conf");
  const node = await startKvNode({
    bootstrap: { ...createBootstrap(config, id), ...flags },
    dataDir,
    newNode: "join",
    settings: readSettings(config),
    log: silentLogger,
    version: "",
  });
  closeAfterTest({ close: () => node.stop() });
  return node;
}

/** Unlike those of an `InProcessCluster`, these nodes follow a peer to its new address. */
async function startWithData(size = 3) {
  const [dataDir, nodes] = [tempDir(), await findFreeAddresses(size)];
  const running = await Promise.all(nodes.map((_, id) => run(dataDir, nodes, id)));
  await closeAfterTest(new Clerk(nodes)).put("x", "kept");
  await eventually("all members", async () => running.every((node) => !node.raft.isJoining));
  return {
    dataDir,
    nodes,
    start: (id: number) => run(dataDir, nodes, id),
    stop: (id: number) => running[id]!.stop(),
    stopAll: () => Promise.all(running.map((node) => node.stop())),
  };
}

function read({ host, port }: Address): Promise<string | undefined> {
  return closeAfterTest(new Clerk([{ host, port }], { discover: false })).get("x");
}

async function copyMember() {
  const [cluster, dataDir] = [await startWithData(), tempDir()];
  await cluster.stop(2);
  await cp(path.join(cluster.dataDir, "node2"), path.join(dataDir, "node2"), { recursive: true });
  const [a, b, own] = (await findFreeAddresses(3)) as [Address, Address, Address];
  return { cluster, dataDir, a, b, own };
}

/** Balances connections round-robin, without health checks. */
async function startLoadBalancer(at: Address, backends: readonly Address[]): Promise<void> {
  let count = 0;
  const server = net.createServer((client) => {
    pipeline(client, net.connect(backends[count++ % backends.length]!), client, () => {});
  });
  onTestFinished(() => void server.close());
  await listenOnLoopback(server, at.port);
}

describe("a copy of a stopped member's directory", () => {
  it("does not start with the config file of another cluster, until --join says that it has moved", async () => {
    const { cluster, dataDir, a, b, own } = await copyMember();
    const member = cluster.nodes[0]!;
    await expect(run(dataDir, [a, b, own], 2)).rejects.toThrow(
      new RegExp(`restore a backup.*--join 127.0.0.1:${member.port}`),
    );
    await run(dataDir, [a, b, own], 2, { seeds: [member] });
    expect(await read(own)).toBe("kept");
  });

  it("starts with --join, even if that node is down", async () => {
    const { dataDir, a, b, own } = await copyMember();
    await run(dataDir, [a, b, own], 2, { seeds: [a] });
    expect(await read(own)).toBe("kept");
  });

  it("starts at a new address if the file lists a member, even a dead one", async () => {
    const { cluster, dataDir, b, own } = await copyMember();
    await cluster.stop(0);
    await run(dataDir, [cluster.nodes[0]!, b, own], 2);
    expect(await read(own)).toBe("kept");
  });

  it("starts at its recorded address, whatever else the file lists", async () => {
    const { cluster, dataDir, a, b } = await copyMember();
    await run(dataDir, [a, b, cluster.nodes[2]!], 2);
    expect(await read(cluster.nodes[2]!)).toBe("kept");
  });

  it("starts if the file has other names for the members, as with a tunnel", async () => {
    const { cluster, dataDir, b, own } = await copyMember();
    await run(dataDir, [{ host: "localhost", port: cluster.nodes[0]!.port }, b, own], 2);
    expect(await read(own)).toBe("kept");
  });

  it("starts behind a load balancer that first tries the nodes that are down", async () => {
    const { cluster, dataDir, a, b, own } = await copyMember();
    await startLoadBalancer(a, [own, cluster.nodes[2]!, cluster.nodes[0]!]);
    await run(dataDir, [a, b, own], 2);
    expect(await read(own)).toBe("kept");
  });
});

describe("a node whose file lists only itself", () => {
  it("needs --join for its first start at a new address, because it may be a copy", async () => {
    const cluster = await startWithData();
    await cluster.stop(0);
    const [own] = (await findFreeAddresses(1)) as [Address];
    const member = cluster.nodes[1]!;
    await expect(run(cluster.dataDir, [own], 0)).rejects.toThrow(
      new RegExp(`restore a backup.* -i 0 --join 127.0.0.1:${member.port}`),
    );
    const moved = await run(cluster.dataDir, [own], 0, { seeds: [member] });
    await eventually("the new address to be recorded", async () =>
      moved.raft.members.members[0]!.addresses.includes(`127.0.0.1:${own.port}`),
    );
    expect(await read(own)).toBe("kept");
    await moved.stop();
    await run(cluster.dataDir, [own], 0);
    expect(await read(own)).toBe("kept");
  });

  it("starts at its recorded address", async () => {
    const cluster = await startWithData();
    await cluster.stop(0);
    await run(cluster.dataDir, [cluster.nodes[0]!], 0);
    expect(await read(cluster.nodes[0]!)).toBe("kept");
  });

  it("starts at a new address if it is the only member", async () => {
    const cluster = await startWithData(1);
    await cluster.stop(0);
    const [own] = (await findFreeAddresses(1)) as [Address];
    await run(cluster.dataDir, [own], 0);
    expect(await read(own)).toBe("kept");
  });
});

it("a stopped cluster starts at new addresses", async () => {
  const cluster = await startWithData();
  await cluster.stopAll();
  const moved = await findFreeAddresses(3);
  for (const id of [0, 1, 2]) await run(cluster.dataDir, moved, id);
  expect(await read(moved[2]!)).toBe("kept");
});

it("a copy of an embedded node does not start with other peers, until they include a member", async () => {
  const [plan, staging] = [await planInstances(3), await planInstances(3)];
  const nodes = await Promise.all(plan.map(start));
  await nodes[0]!.clerk.put("x", "kept");
  await whenReady(nodes);
  await nodes[2]!.close();
  const copy = { ...plan[2]!, address: staging[2]!.address, peers: staging[2]!.peers };
  const error = await startNode(copy).then(closeAfterTest, (reason: unknown) => reason);
  expect(String(error)).toMatch(/add \S+ to "peers"/);
  const member = /add (\S+) to/.exec(String(error))![1]!;
  const moved = await start({ ...copy, peers: [...copy.peers, member] });
  expect(await moved.clerk.get("x")).toBe("kept");
});

describe("a config file whose nodes were renumbered", () => {
  it("starts no empty node beside the data, and leaves the directory as it was", async () => {
    const cluster = await startWithData();
    await cluster.stopAll();
    const rotated = [1, 2, 0].map((id) => cluster.nodes[id]!);
    const machine = tempDir();
    await cp(path.join(cluster.dataDir, "node0"), path.join(machine, "node0"), { recursive: true });
    await expect(run(machine, rotated, 2)).rejects.toMatchObject({
      code: "WRONG_NODE",
      message: expect.stringMatching(/as node 0, but was started as node 2.*-i 0/),
    });
    expect(await readdir(machine)).toEqual(["node0"]);
    await Promise.all([run(machine, cluster.nodes, 0), cluster.start(1)]);
    expect(await read(cluster.nodes[0]!)).toBe("kept");
  });

  it("does not prevent a start with --join", async () => {
    const cluster = await startWithData(1);
    await cluster.stopAll();
    const [other] = (await findFreeAddresses(1)) as [Address];
    const nodes = [other, cluster.nodes[0]!];
    await expect(run(cluster.dataDir, nodes, 1)).rejects.toThrow(/as node 0/);
    expect((await run(cluster.dataDir, nodes, 1, { seeds: [other] })).isNew).toBe(true);
  });

  it("works if the nodes share a directory, where they only swap addresses", async () => {
    const cluster = await startWithData();
    await cluster.stopAll();
    const rotated = [1, 2, 0].map((id) => cluster.nodes[id]!);
    for (const id of [0, 1, 2]) await run(cluster.dataDir, rotated, id);
    expect(await read(rotated[0]!)).toBe("kept");
  });
});

it("a node that has lost its directory starts beside those of its peers", async () => {
  const cluster = await startWithData();
  await cluster.stop(2);
  await rm(path.join(cluster.dataDir, "node2"), { recursive: true });
  await cluster.start(2);
  expect(await read(cluster.nodes[2]!)).toBe("kept");
});
