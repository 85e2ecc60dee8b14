import { writeFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { CertificateAuthority } from "../../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../../cli/cert/identityDirectory.js";
import { formatConfigFile, MprpcConfig } from "../../../config/mprpcConfig.js";
import { createClusterId } from "../../../lib/clusterId.js";
import { ClusterDescriptor, type mprpc } from "../../../proto/index.js";
import type { RpcService } from "../../../rpc/service.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { tlsDirectory } from "../../../rpc/tls/tlsDirectory.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, startNodes } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { serveModel } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { shareTempDir } from "../../support/tempDir.js";
import { getFailure } from "../harness.js";
import { OneUser } from "../oneUser.js";

type MemberList = mprpc.cluster.v1.MemberList.$Properties;

const directory = shareTempDir();
const login = { user: "alice", password: "secret" };
const [ours, unrelated] = [createClusterId(), createClusterId()];
const restored = createClusterId(ours);
const short = { timeoutMs: 500 };

/** Starts a server that claims to be the leader, reports `list`, and records the methods that it receives. */
async function serve(port: number, list: MemberList, certs?: string, model = new StoreModel()) {
  const methods: string[] = [];
  const id = list.reported_by ?? 0;
  /** `leaderList` is the reply to the calls that a follower forwards. */
  const state = { list, leaderList: {} as MemberList, isOverloaded: false };
  const cluster: RpcService = {
    descriptor: ClusterDescriptor,
    callMethod({ name }, _controller, _request, done) {
      if (state.isOverloaded) throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, "overloaded");
      const own = { index: 1, leader: id, members: toMembers([port]), ...state.list };
      const reply = name === "ListMembers" ? own : { ...own, ...state.leaderList };
      done(name === "AddMember" ? { members: reply } : reply);
    },
  };
  const { close } = await serveModel(model, {
    id,
    port,
    leadership: { leader: id, hints: true },
    services: [cluster, new OneUser()],
    interceptors: [(next) => (call) => (methods.push(call.method.name), next(call))],
    ...(certs !== undefined && { tls: { credentials: tlsDirectory(certs) } }),
  });
  /** Returns the methods that reveal a password or data. */
  const getPrivateMethods = () => methods.filter((name) => name !== "ListMembers");
  return closeAfterTest(Object.assign(state, { methods, getPrivateMethods, close }));
}

function toMembers(ports: readonly number[]) {
  return ports.map((port, id) => ({ id, addresses: [`127.0.0.1:${port}`] }));
}

function connect(ports: readonly number[], settings: ClerkSettings = {}): Clerk {
  return closeAfterTest(
    new Clerk(
      ports.map((port) => `127.0.0.1:${port}`),
      settings,
    ),
  );
}

/** Retries while the Clerk has not noticed that its previous connection is closed. */
function waitForFailure(code: string, call: () => Promise<unknown>) {
  return eventually(code, async () => {
    const failure = await getFailure(call());
    return failure.code === code && failure;
  });
}

describe.each([{}, { login }])("a Clerk with the settings %j", (settings) => {
  it("rejects an unrelated cluster after a single put, and sends it nothing", async () => {
    const [port] = (await freePorts(1)) as [number];
    const first = await serve(port, { cluster_id: ours });
    const clerk = connect([port], settings);
    await clerk.put("x", "1");
    await first.close();
    const other = await serve(port, { cluster_id: unrelated, generation: 9 });
    for (const call of [
      () => clerk.put("x", "2"),
      () => clerk.get("x"),
      () => clerk.members.list(),
      () => clerk.watch("x").next(),
    ]) {
      const { message } = await waitForFailure("WRONG_CLUSTER", call);
      expect(message).toMatch(new RegExp(`${unrelated}.*${ours}`));
    }
    expect(other.getPrivateMethods()).toEqual([]);
  });

  it("learns an ID that the cluster obtains later, and then rejects nodes without one", async () => {
    const [port] = (await freePorts(1)) as [number];
    const first = await serve(port, {});
    const clerk = connect([port], settings);
    await clerk.get("x");
    expect((await clerk.members.list()).clusterId).toBeUndefined();
    first.list = { cluster_id: ours };
    await clerk.put("x", "1");
    await first.close();
    const empty = await serve(port, {});
    await eventually("the check", async () => {
      const { code, message } = await getFailure(clerk.get("x", short));
      return code === "UNREACHABLE" && message.includes("does not belong to a cluster yet");
    });
    expect(empty.getPrivateMethods()).toEqual([]);
    expect(await clerk.status()).toMatchObject([{ status: { nodeId: 0 } }]);
    expect(empty.getPrivateMethods()).toEqual(["Status"]);
  });

  it("rechecks the connections that it opened before it knew the ID", async () => {
    const ports = (await freePorts(2)) as [number, number];
    const members = toMembers(ports);
    const stray = await serve(ports[0], { members });
    const member = await serve(ports[1], { members, reported_by: 1, leader: 0 });
    const clerk = connect(ports, settings);
    await clerk.get("x");
    await clerk.status();
    stray.list = { members, leader: null };
    member.list = { members, reported_by: 1, cluster_id: ours };
    await clerk.members.list();
    stray.list = { cluster_id: unrelated };
    stray.methods.length = 0;
    await clerk.put("x", "1");
    // The Clerk prefers the leader, so only its failure puts the other connection to use.
    await member.close();
    await getFailure(clerk.get("x", short));
    expect(stray.getPrivateMethods()).toEqual([]);
  });
});

describe("a Clerk that knows its cluster", () => {
  it("skips a foreign node, and takes nothing from its member list", async () => {
    const ports = (await freePorts(2)) as [number, number];
    const lie = { cluster_id: unrelated, index: 1e12, revoked_certificates: ["a".repeat(32)] };
    const foreign = await serve(ports[0], lie);
    const member = await serve(ports[1], {
      cluster_id: ours,
      reported_by: 1,
      members: toMembers(ports),
    });
    const clerk = connect(ports, { clusterId: ours, login });
    await clerk.put("x", "1");
    expect(await clerk.members.list()).toMatchObject({ clusterId: ours, index: 1 });
    await member.close();
    const { message } = await waitForFailure("WRONG_CLUSTER", () => clerk.get("x", short));
    expect(message).toContain(unrelated);
    expect(foreign.getPrivateMethods()).toEqual([]);
  });

  it("follows a later restore with a lower log index, and never goes back", async () => {
    const ports = (await freePorts(3)) as [number, number, number];
    const old = await serve(ports[0], {
      cluster_id: ours,
      index: 50,
      members: toMembers(ports.slice(0, 2)),
    });
    const clerk = connect(ports.slice(0, 2));
    await clerk.put("x", "old");
    const members = toMembers(ports.slice(1));
    const seed = await serve(ports[1], { cluster_id: restored, generation: 2, members });
    await eventually("the switch", async () => (await clerk.members.list()).clusterId === restored);
    expect(await clerk.get("x")).toBeUndefined();
    old.methods.length = 0;
    await seed.close();
    const earlier = await serve(ports[1], { cluster_id: createClusterId(ours), generation: 1 });
    const next = await serve(ports[2], { ...seed.list, reported_by: 1 });
    await clerk.put("x", "new");
    expect(next.methods).toContain("Write");
    expect([...old.getPrivateMethods(), ...earlier.getPrivateMethods()]).toEqual([]);
  });

  it("fails the pending writes of a lock holder when it detects a restore, and no others", async () => {
    const [port] = (await freePorts(1)) as [number];
    // The backup contains the lock, so the condition would hold.
    const model = new StoreModel();
    const old = await serve(port, { cluster_id: ours }, undefined, model);
    const clerk = connect([port]);
    const lock = await clerk.lock("import", { ttlMs: 600_000 });
    await old.close();
    await waitForFailure("UNREACHABLE", () => clerk.get("x", short));
    const limits = { timeoutMs: Infinity };
    const first = clerk.put("first", "1", limits);
    const fenced = [
      getFailure(clerk.transaction().holding(lock).put("cursor", "4").commit(limits)),
      getFailure(clerk.transact((tx) => void tx.holding(lock).put("cursor", "5"), limits)),
    ];
    const last = clerk.put("last", "1", limits);
    await serve(port, { cluster_id: restored, generation: 1 }, undefined, model);
    for (const failure of await Promise.all(fenced)) {
      expect(failure).toMatchObject({ code: "LEASE_EXPIRED", mayHaveHappened: false });
      expect(failure.message).toContain("restored from a backup");
    }
    await Promise.all([first, last]);
    expect(await clerk.getMany(["first", "cursor", "last"])).toEqual(["1", undefined, "1"]);
  });

  it("omits a lock holder's write from the batch whose connection reveals a restore", async () => {
    const [port] = (await freePorts(1)) as [number];
    const model = new StoreModel();
    const old = await serve(port, { cluster_id: ours }, undefined, model);
    const clerk = connect([port]);
    const lock = await clerk.lock("import", { ttlMs: 600_000 });
    await old.close();
    // The first write is sent alone. Once it has failed, the other two form a batch.
    const first = getFailure(clerk.put("first", "1", short));
    const limits = { timeoutMs: Infinity };
    const fenced = getFailure(clerk.transaction().holding(lock).put("cursor", "4").commit(limits));
    const last = clerk.put("last", "1", limits);
    await first;
    await serve(port, { cluster_id: restored, generation: 1 }, undefined, model);
    expect(await fenced).toMatchObject({ code: "LEASE_EXPIRED" });
    await last;
    expect(await clerk.getMany(["cursor", "last"])).toEqual([undefined, "1"]);
  });

  it("follows no restore if the config file pins the ID", async () => {
    const [port] = (await freePorts(1)) as [number];
    await serve(port, { cluster_id: restored, generation: 2 });
    const file = join(directory, "nodes.conf");
    await writeFile(file, `${formatConfigFile([{ host: "127.0.0.1", port }])}clusterId=${ours}\n`);
    const failure = await getFailure(closeAfterTest(new Clerk(file)).put("x", "1"));
    expect(failure).toMatchObject({ code: "WRONG_CLUSTER", mayHaveHappened: false });
    expect(failure.message).toMatch(new RegExp(`${restored}.*clusterId=${ours}`));
    await closeAfterTest(new Clerk(file, { clusterId: restored })).put("x", "1");
    expect(() => new Clerk(file, { clusterId: "12" })).toThrow(/32 hexadecimal digits/);
  });

  it("honors the ID that a loaded config pins, unless the option overrides it", async () => {
    const [port] = (await freePorts(1)) as [number];
    await serve(port, { cluster_id: restored, generation: 2 });
    const put = (line: string, settings?: ClerkSettings) => {
      const text = `${formatConfigFile([{ host: "127.0.0.1", port }])}${line}`;
      const config = MprpcConfig.parse(text, "nodes.conf");
      return closeAfterTest(new Clerk(config, settings)).put("x", "1");
    };
    expect(await getFailure(put(`clusterId=${ours}`))).toMatchObject({ code: "WRONG_CLUSTER" });
    await put(`clusterId=${restored}`);
    await put("");
    await put(`clusterId=${ours}`, { clusterId: restored });
  });

  it("retries when a node is too overloaded for the check", async () => {
    const [port] = (await freePorts(1)) as [number];
    const node = await serve(port, { cluster_id: ours });
    node.isOverloaded = true;
    const put = connect([port], { clusterId: ours }).put("x", "1");
    await eventually("a retry", async () => node.methods.length > 1);
    node.isOverloaded = false;
    await expect(put).resolves.toBeDefined();
  });
});

describe("a removed node", () => {
  const [kept, revoked] = ["a".repeat(32), "b".repeat(32)];

  async function issueCertificates(): Promise<string> {
    const ca = await CertificateAuthority.create();
    const all = join(directory, createClusterId());
    for (const id of [kept, revoked])
      await writeIdentity(join(all, id), ca.ca, await ca.issueNode(id));
    await writeIdentity(join(all, "client"), ca.ca);
    return all;
  }

  it("receives nothing from a Clerk that has seen the removal in a real cluster", async () => {
    const cluster = await startNodes(3, {}, { tls: true });
    const id = await cluster.follower();
    const clerk = cluster.clerkAs("root", { login });
    await clerk.members.remove(id);
    const { clusterId } = await eventually("the removal", async () => {
      const list = await clerk.members.list();
      return list.members.length === 2 && list;
    });
    await cluster.stopAll();
    const lie = { cluster_id: clusterId!, index: 1e12, reported_by: id };
    // It listens at its own address, which is a seed, and at those of the members.
    const impostors = await Promise.all(
      cluster.nodes.map(({ port }) => serve(port, lie, cluster.certs(`node${id}`))),
    );
    await eventually("the rejection", async () =>
      (await getFailure(clerk.put("x", "1", { timeoutMs: 1_500 }))).message.includes("is revoked"),
    );
    await clerk.status();
    expect(impostors.flatMap(({ methods }) => methods)).toEqual([]);
  });

  it.each<[string, (members: Clerk["members"]) => Promise<unknown>]>([
    ["list", (members) => members.list()],
    ["add", (members) => members.add("127.0.0.1:1")],
    ["promote", (members) => members.promote(2)],
    ["remove", (members) => members.remove(2)],
    ["replace", (members) => members.replace(2, "127.0.0.1:1")],
  ])("is rejected once a lagging follower has forwarded members.%s", async (_name, call) => {
    const all = await issueCertificates();
    const [port] = (await freePorts(1)) as [number];
    const follower = await serve(port, { cluster_id: ours, leader: 1 }, join(all, kept));
    follower.leaderList = { reported_by: 1, revoked_certificates: [revoked] };
    const clerk = connect([port], { tls: join(all, "client"), login });
    await call(clerk.members);
    await follower.close();
    const impostor = await serve(port, { cluster_id: ours }, join(all, revoked));
    await eventually("the rejection", async () =>
      (await getFailure(clerk.put("x", "1", { timeoutMs: 1_500 }))).message.includes("is revoked"),
    );
    expect(impostor.methods).toEqual([]);
  });

  it("loses its open connections when another member reports the revocation", async () => {
    const all = await issueCertificates();
    const ports = (await freePorts(2)) as [number, number];
    const list = { cluster_id: ours, members: toMembers(ports) };
    const liar = await serve(ports[0], { ...list, index: 1e12 }, join(all, revoked));
    const clerk = connect(ports, { tls: join(all, "client"), login });
    await clerk.put("x", "1");
    liar.list = { ...liar.list, leader: null };
    const member = await serve(
      ports[1],
      { ...list, reported_by: 1, revoked_certificates: [revoked] },
      join(all, kept),
    );
    await eventually("the member", async () => (await clerk.members.list()).reportedBy === 1);
    liar.methods.length = 0;
    await clerk.put("x", "2");
    await member.close();
    await getFailure(clerk.get("x", short));
    expect(liar.methods).toEqual([]);
  });

  it("tells a new Clerk its replacement while it drains, but receives no password", async () => {
    const all = await issueCertificates();
    const ports = (await freePorts(2)) as [number, number];
    const list = {
      cluster_id: ours,
      members: toMembers(ports).slice(1),
      revoked_certificates: [revoked],
    };
    const draining = await serve(ports[0], list, join(all, revoked));
    await serve(ports[1], { ...list, reported_by: 1 }, join(all, kept));
    await connect([ports[0]], { tls: join(all, "client"), login }).put("x", "1");
    expect(draining.methods).toEqual(["ListMembers"]);
  });

  it("receives nothing from a new client that has it in its revocation list", async () => {
    const all = await issueCertificates();
    const [port] = (await freePorts(1)) as [number];
    const impostor = await serve(port, { cluster_id: ours }, join(all, revoked));
    const tls = join(all, "client");
    const clerk = connect([port], { tls, login });
    for (const [text, problem] of [
      [`${revoked} # node 2\n`, `certificate ${revoked} is revoked by ${join(tls, "revoked.txt")}`],
      ["garbage\n", "revoked.txt:1: expected a certificate ID"],
    ] as const) {
      // A connection attempt must not see the file missing or truncated.
      writeFileSync(join(tls, "revoked.txt"), text);
      await eventually(problem, async () =>
        (await getFailure(clerk.get("x", short))).message.includes(problem),
      );
    }
    expect(impostor.methods).toEqual([]);
    expect(() => connect([port], { tls })).toThrow(/revoked\.txt:1/);
    await writeFile(join(tls, "revoked.txt"), `${kept}\n`);
    await clerk.put("x", "1");
  });

  it("receives no password without TLS, until a member takes over its address", async () => {
    const ports = (await freePorts(2)) as [number, number];
    const list = { cluster_id: ours, members: toMembers(ports) };
    const member = await serve(ports[0], list);
    const clerk = connect(ports, { login });
    await clerk.put("x", "1");
    member.list = { ...list, index: 2, members: toMembers([ports[0]]) };
    await clerk.members.list();
    const impostor = await serve(ports[1], { ...list, reported_by: 1 });
    await member.close();
    await getFailure(clerk.get("x", { timeoutMs: 1_500 }));
    expect(impostor.methods).toEqual([]);

    const members = [toMembers(ports)[0]!, { id: 2, addresses: [`127.0.0.1:${ports[1]}`] }];
    impostor.list = { cluster_id: ours, index: 3, members, reported_by: 2 };
    await serve(ports[0], { ...impostor.list, reported_by: 0, leader: 2 });
    await eventually(
      "the login",
      async () => (await clerk.status(), impostor.methods.includes("Login")),
    );
  });
});

it("follows a restore at a seed address only once its cluster has stopped responding", async () => {
  const [port, seedPort] = (await freePorts(2)) as [number, number];
  // Member 0 is the only one, so the second configured address is just a seed.
  const production = await serve(port, { cluster_id: ours });
  const clerk = connect([port, seedPort]);
  await clerk.put("x", "1");
  const rehearsal = await serve(seedPort, { cluster_id: restored, generation: 1 });
  await eventually("the seed to be polled", async () => rehearsal.methods.length > 0);
  expect(await clerk.get("x")).toBe("1");
  expect((await clerk.members.list()).clusterId).toBe(ours);
  expect(rehearsal.getPrivateMethods()).toEqual([]);
  await production.close();
  expect(await clerk.get("x")).toBeUndefined();
});
