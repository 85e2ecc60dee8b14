/** Which cluster a new Clerk adopts if its addresses lead to several. */

import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { describe, expect, it } from "vitest";
import { maxSurveyMs } from "../../../clerk/connection/rivals.js";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { createClusterId } from "../../../lib/clusterId.js";
import { realEnvironment } from "../../../lib/environment.js";
import { ClusterDescriptor } from "../../../proto/index.js";
import type { RpcService } from "../../../rpc/service.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { freePorts } from "../../support/freePorts.js";
import { serveModel } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { getFailure } from "../harness.js";
import { OneUser } from "../oneUser.js";

/** The survey never ends, so a call times out during it, however slow the machine is. */
const setTimer: typeof realEnvironment.setTimer = (ms, callback) =>
  realEnvironment.setTimer(ms === maxSurveyMs ? 1e6 : ms, callback);

const login = { user: "alice", password: "secret" };
const [ours, other, third] = [createClusterId(), createClusterId(), createClusterId()];
const toAddress = (port: number) => `127.0.0.1:${port}`;

/** Starts a leader at each of `ports`. They share one store, and report the members at `listed`. */
async function serve(clusterId: string, ports: readonly number[], listed = ports) {
  const methods: string[] = [];
  const model = new StoreModel();
  const members = listed.map((port, id) => ({ id, addresses: [toAddress(port)] }));
  const servers = [];
  for (const [id, port] of ports.entries()) {
    const list = { cluster_id: clusterId, index: clusterId ? 1 : 0, members };
    const cluster: RpcService = {
      descriptor: ClusterDescriptor,
      callMethod: (_method, _controller, _request, done) =>
        done({ ...list, leader: id, reported_by: id }),
    };
    const server = await serveModel(model, {
      id,
      port,
      leadership: { leader: id, hints: true },
      services: [cluster, new OneUser()],
      interceptors: [(next) => (call) => (methods.push(call.method.name), next(call))],
    });
    servers.push(closeAfterTest(server));
  }
  /** `Get` is the empty read with which a Clerk detects the protocol. */
  const getRequests = () =>
    methods.filter((name) => !["ListMembers", "Get", "Status"].includes(name));
  return { methods, getRequests, servers };
}

/** Accepts connections and ignores their requests, as a C++ node does for a method that it doesn't know. */
async function serveSilence() {
  const sockets: Socket[] = [];
  const server = createServer((socket) => sockets.push(socket.on("error", () => {}).resume()));
  await once(server.listen(0, "127.0.0.1"), "listening");
  closeAfterTest({ close: () => (sockets.forEach((socket) => socket.destroy()), server.close()) });
  return { port: (server.address() as AddressInfo).port, sockets };
}

const fivePorts = async () => (await freePorts(5)) as [number, number, number, number, number];

describe.each<ClerkSettings>([{}, { login }])("a new Clerk with the settings %j", (settings) => {
  const connect = (ports: readonly number[], more: ClerkSettings = {}) =>
    closeAfterTest(new Clerk(ports.map(toAddress), { ...settings, ...more }));

  it("uses the majority of its addresses, and sends a stale first one nothing", async () => {
    const [stale, a, b] = await fivePorts();
    const [stray, main] = [await serve(other, [stale]), await serve(ours, [a, b])];
    const clerk = connect([stale, a, b]);
    await Promise.all([clerk.get("y"), clerk.put("x", "1"), clerk.members.list()]);
    expect(await clerk.members.list()).toMatchObject({ clusterId: ours });
    expect(main.methods).toContain("Write");
    expect(stray.getRequests()).toEqual([]);
  });

  it("reports a tie, even after a status call and after one side has stopped", async () => {
    const [a, b] = await fivePorts();
    const [first, second] = [await serve(other, [a]), await serve(ours, [b])];
    const clerk = connect([a, b]);
    expect((await clerk.status()).map(({ status }) => status !== null)).toEqual([true, true]);
    const failure = await getFailure(clerk.put("x", "1"));
    expect(failure).toMatchObject({ code: "WRONG_CLUSTER", mayHaveHappened: false });
    for (const part of [ours, other, toAddress(a), toAddress(b), "clusterId", "restart the client"])
      expect(failure.message).toContain(part);
    await second.servers[0]!.close();
    expect(await getFailure(clerk.get("x"))).toMatchObject({ code: "WRONG_CLUSTER" });
    expect([...first.getRequests(), ...second.getRequests()]).toEqual([]);
    await connect([a, b], { clusterId: other }).put("x", "1");
  });

  it("resolves a tie once another address responds", async () => {
    const [stale, a, b] = await fivePorts();
    const stray = await serve(other, [stale]);
    await serve(ours, [a], [a, b]);
    const clerk = connect([stale, a, b]);
    expect(await getFailure(clerk.get("x"))).toMatchObject({ code: "WRONG_CLUSTER" });
    await serve(ours, [b], [a, b]);
    await eventually("a write", () => clerk.put("x", "1").catch(() => false));
    expect(stray.getRequests()).toEqual([]);
  });

  it("does not add up the addresses of two other clusters", async () => {
    const [x, y, a, b] = await fivePorts();
    await Promise.all([serve(other, [x]), serve(third, [y]), serve(ours, [a, b])]);
    expect(await connect([x, y, a, b]).members.list()).toMatchObject({ clusterId: ours });
  });

  it("asks nobody else if the first cluster lists most addresses", async () => {
    const [a, dead] = await fivePorts();
    const unlisted = await serveSilence();
    await serve(ours, [a], [a, dead]);
    await connect([a, dead, unlisted.port], { silenceMs: Infinity }).put("x", "1");
    expect(unlisted.sockets).toEqual([]);
  });

  it("works through tunnels or load balancers, whose addresses no member has", async () => {
    const [a, b, dead, ...listed] = await fivePorts();
    await serve(ours, [a, b], listed);
    expect(await connect([a, b, dead]).members.list()).toMatchObject({ clusterId: ours });
  });

  it("does not count silent addresses, C++ nodes or nodes without a cluster", async () => {
    const [a, dead, empty] = await fivePorts();
    const [main, silent] = await Promise.all([
      serve(ours, [a]),
      serveSilence(),
      serve("", [empty]),
    ]);
    await connect([a, dead, silent.port, empty], { silenceMs: Infinity }).put("x", "1");
    expect(main.methods).toContain("Write");
    await eventually("the end of the survey", async () => silent.sockets[0]!.closed);
  });

  it.each(["get", "put"] as const)(
    "blames only the silent address if a %s times out",
    async (method) => {
      const [a] = await fivePorts();
      const [, silent] = await Promise.all([serve(ours, [a]), serveSilence()]);
      const environment = { ...realEnvironment, setTimer };
      const clerk = connect([a, silent.port], { environment, silenceMs: Infinity });
      const call = (timeoutMs: number) =>
        method === "get" ? clerk.get("x", { timeoutMs }) : clerk.put("x", "1", { timeoutMs });
      const { message } = await eventually("a timeout during the survey", async () => {
        const failure = await getFailure(call(100));
        return silent.sockets.length > 0 && failure;
      });
      expect(message).toContain(toAddress(silent.port));
      expect(message).toContain("clusterId");
      expect(message).not.toContain(toAddress(a));
    },
  );

  it("reports the status of all members if it has to wait for a silent address", async () => {
    const [tunnel, , ...listed] = await fivePorts();
    const silent = await serveSilence();
    await serve(ours, [tunnel], listed);
    const statuses = await connect([silent.port, tunnel]).status();
    expect(statuses.map(({ address }) => address)).toEqual(
      expect.arrayContaining(listed.slice(1).map(toAddress)),
    );
  });

  it("does not count the nodes that a restore has left behind", async () => {
    const [a, b, c] = await fivePorts();
    const restored = createClusterId(ours);
    await Promise.all([serve(restored, [a]), serve(ours, [b, c])]);
    expect(await connect([a, b, c]).members.list()).toMatchObject({ clusterId: restored });
  });

  it("works with nodes in C++-compatible mode, which have no cluster ID", async () => {
    const [a, b] = await fivePorts();
    await serve("", [a, b]);
    const clerk = connect([a, b]);
    await clerk.put("x", "1");
    expect(await clerk.get("x")).toBe("1");
  });
});
