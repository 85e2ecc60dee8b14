import { beforeEach, describe, expect, it } from "vitest";
import { Clerk } from "../../../clerk/clerk.js";
import { formatStatus, jsonLines } from "../../../cli/status.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { serveModel, V1Server, type ModelServer } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { getFailure } from "../harness.js";

describe("over TCP", () => {
  let model: StoreModel;
  let leadership: { leader: number; hints: boolean };
  let servers: ModelServer[];
  let clerk: Clerk;
  const serve = async (id: number, port = 0) =>
    closeAfterTest(await serveModel(model, { id, port, leadership }));

  beforeEach(async () => {
    model = new StoreModel();
    leadership = { leader: 0, hints: true };
    servers = await Promise.all([0, 1, 2].map((id) => serve(id)));
    clerk = closeAfterTest(new Clerk(servers.map(({ address }) => address)));
  });

  it("puts, appends and gets", async () => {
    expect(await clerk.get("x")).toBeUndefined();
    await clerk.put("x", "1");
    await clerk.append("x", "2");
    expect(await clerk.get("x")).toBe("12");
    await clerk.put("x", "");
    expect(await clerk.get("x")).toHaveLength(0);
  });

  it("finds the leader with and without hints", async () => {
    leadership.leader = 2;
    await clerk.put("x", "1");
    leadership.leader = 1;
    leadership.hints = false;
    await clerk.append("x", "2");
    expect(await clerk.get("x")).toBe("12");
  });

  it("keeps thousands of writes in flight, each applied once", async () => {
    const appends = Array.from({ length: 5_000 }, (_, n) => clerk.append(`k${n % 10}`, `<${n}>`));
    await Promise.all(appends);
    const everything = Object.values(model.data).join("");
    expect(everything.split("<")).toHaveLength(5_001);
    expect(new Set(everything.split("<")).size).toBe(5_001);
    expect(model.violations).toEqual([]);
  });

  it("continues when the leader stops under load and another node takes over", async () => {
    const apply = model.write.bind(model);
    let executions = 0;
    model.write = (write) => {
      const result = apply(write);
      if (++executions !== 100) return result;
      leadership.leader = 1;
      void servers[0]!.close();
      throw new Error("injected: the node stops after it has executed this write");
    };
    await Promise.all(Array.from({ length: 1_000 }, (_, n) => clerk.append("x", `<${n}>`)));
    expect(executions, "some writes were executed again").toBeGreaterThan(1_000);
    const tokens = model.data.x!.split("<").slice(1);
    expect(tokens).toHaveLength(1_000);
    expect(new Set(tokens).size).toBe(1_000);
  });

  it("reconnects to a node that was restarted", async () => {
    await clerk.put("x", "1");
    await servers[0]!.close();
    const put = clerk.put("x", "2");
    await serve(0, servers[0]!.address.port);
    await put;
    expect(model.data.x).toBe("2");
  });

  it("sends a multi-megabyte value, and rejects one above the limit", async () => {
    const value = "v".repeat(4 * 1024 * 1024);
    await clerk.put("x", value);
    expect(await clerk.get("x")).toBe(value);
    const failure = await getFailure(clerk.put("x", new Uint8Array(5 * 1024 * 1024)));
    expect(failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
  });

  it("reports the status of each node", async () => {
    await clerk.put("x", "1");
    await servers[2]!.close();
    const [first, second, third] = await clerk.status();
    expect(first).toMatchObject({ id: 0, problem: null });
    expect(first!.status).toMatchObject({ role: "leader", term: 7, keys: 1, commitIndex: 0 });
    expect(first!.status!.peers).toEqual([
      { nodeId: 5, matchIndex: 0, nextIndex: 0, state: "probe", reachable: false },
    ]);
    expect(second!.status!.role).toBe("follower");
    expect(third).toMatchObject({ status: null });
    expect(third!.problem).toMatch(/refused|ECONN|closed/);
    const table = formatStatus([first!, second!, third!]).split("\n");
    expect(table[1]).toMatch(/^0 +127\.0\.0\.1:[0-9]+ +leader +7 +0 +0 +0 +0 +1 +0 B +0 +\S+ +2\b/);
    const [week, years] = [7.5, 3000.5].map((days) => Date.now() + days * 24 * 3600 * 1000);
    const expiry = { certificateExpiresAtMs: week!, caExpiresAtMs: years!, insecure: true };
    expect(formatStatus([{ ...first!, status: { ...first!.status!, ...expiry } }])).toMatch(
      / 7 d \(CA 3000 d\), plain {2}The certificate of node 0 expires in 7 days\n/,
    );
    const status = { keys: 1, leases: 0, peers: [{ nodeId: 5, nextIndex: 0 }] };
    expect(JSON.parse(jsonLines([first!]))).toMatchObject({ id: 0, problem: null, status });
  });

  it("reports a write as not applied when no node is reachable", async () => {
    await Promise.all(servers.map((server) => server.close()));
    const failure = await getFailure(clerk.put("x", "1", { timeoutMs: 200 }));
    expect(failure).toMatchObject({ code: "UNREACHABLE", mayHaveHappened: false });
  });
});

describe("over TCP, with a limit on one side only", () => {
  it("fails immediately when a frame exceeds the server's or the client's limit", async () => {
    const model = new StoreModel();
    const server = closeAfterTest(await serveModel(model, { maxRequestBytes: 1_000 }));
    const clerk = closeAfterTest(new Clerk([server.address], { rpc: { maxReplyBytes: 500 } }));
    await clerk.put("x", "1");
    const put = await getFailure(clerk.put("x", "v".repeat(2_000)));
    expect(put).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
    await clerk.put("x", "v".repeat(800));
    expect((await getFailure(clerk.get("x"))).code).toBe("TOO_LARGE");
    await clerk.put("x", "2");
    expect(await clerk.get("x")).toBe("2");
  });
});

describe("over TCP, with a protocol v1 server", () => {
  it("sends one request at a time, and only PutAppend and Get", async () => {
    const server = closeAfterTest(new V1Server(new StoreModel()));
    const clerk = closeAfterTest(new Clerk([{ host: "127.0.0.1", port: await server.listen() }]));
    const writes = ["1", "2", "3"].map((digit) => clerk.append("x", digit));
    await Promise.all(writes);
    expect(await clerk.get("x")).toBe("123");
    expect(await clerk.get("y")).toBeUndefined();
    expect(new Set(server.methods)).toEqual(new Set(["Get", "PutAppend"]));
    expect(server.writes.map(({ RequestId }) => RequestId)).toEqual([1, 2, 3]);
    const failure = await getFailure(clerk.put("x", new Uint8Array(60_001)));
    expect(failure).toMatchObject({ code: "TOO_LARGE", mayHaveHappened: false });
    const [status] = await clerk.status();
    expect(status!.problem).toContain("protocol v1");
  });
});
