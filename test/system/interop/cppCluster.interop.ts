import { afterAll, afterEach, beforeEach, describe, expect, it } from "vitest";
import type { Clerk, ClerkSettings } from "../../../clerk/index.js";
import { bytes as binary } from "../../../clerk/values/codecs.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { runClerkProgram } from "../../support/clerkProgram.js";
import { waitTimeoutMs } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { waitForCppLeader, type CppNode } from "./cppProcesses.js";
import { Wiretap } from "./wiretap.js";

/** The JS Clerk against a cluster of C++ nodes. */

let cluster: ProcessCluster;
let cppNodes: CppNode[];
let tap: Wiretap;

beforeEach(async () => {
  cluster = await startProcesses(["cpp", "cpp", "cpp"]);
  cppNodes = cluster.ports.map((_, id) => cluster.cppNode(id));
  await waitForCppLeader(cppNodes);
  tap = await Wiretap.before(cluster.ports);
  cluster.defer(() => tap.close());
});

const newClerk = (settings?: ClerkSettings): Clerk => cluster.clerk(settings, tap.nodes);

const total = { requests: 0, failovers: 0 };

afterAll(() => {
  console.log(`C++ cluster: ${total.requests} requests, ${total.failovers} failover`);
});

afterEach(() => void (total.requests += tap.requests));

describe("a Clerk on a C++ cluster", () => {
  it("detects protocol v1 and serves concurrent puts, appends and gets", async () => {
    const callers = [newClerk(), newClerk(), newClerk(), newClerk()];
    await Promise.all(
      callers.map(async (clerk, caller) => {
        const keys = Array.from({ length: 10 }, (_, i) => `${caller}.${i}`);
        await Promise.all(keys.map((key) => clerk.put(key, `value ${key}`)));
        const values = await Promise.all(keys.map((key) => clerk.get(key)));
        expect(values).toEqual(keys.map((key) => `value ${key}`));
      }),
    );
    const [clerk] = callers as [Clerk];
    expect(await clerk.get("no such key")).toBeUndefined();
    // Append replaces the value on C++ nodes.
    await clerk.append("0.0", "tail");
    expect(await clerk.get("0.0")).toBe("tail");
    expect(tap.violations).toEqual([]);
    expect(cluster.exits).toEqual([]);
  });

  it("runs the Clerk test program, twice", async () => {
    for (const count of ["20", "10"]) {
      const { code, out } = await runClerkProgram("-f", cluster.nodesFile, "-n", count);
      expect(out).toContain(`OK: ${count} of ${count} values matched`);
      expect(code).toBe(0);
    }
  });

  it("sends arbitrary bytes and values up to the C++ nodes' size limit", async () => {
    // Bypass the wiretap, which might split a request: C++ nodes drop fragmented requests.
    const clerk = cluster.client;
    const bytes = Buffer.from(Array.from({ length: 256 }, (_, i) => i));
    const large = Buffer.alloc(59_000, bytes);
    await clerk.put(bytes, bytes);
    await clerk.put("large", large);
    expect((await clerk.withCodec(binary).get(bytes))?.equals(bytes)).toBe(true);
    expect((await clerk.withCodec(binary).get("large"))?.equals(large)).toBe(true);
    await expect(clerk.put("larger", Buffer.alloc(60_000))).rejects.toMatchObject({
      code: "TOO_LARGE",
      mayHaveHappened: false,
    });
    await clerk.put("small", "still served");
    expect(cluster.exits).toEqual([]);
  });

  it("fails over when the leader is killed, and loses no acknowledged write", async () => {
    const clerk = newClerk();
    const leader = await waitForCppLeader(cppNodes);
    const load = new BackgroundLoad((i) => clerk.put(`key ${i}`, `${i}`));
    await load.more(20);
    await cluster.stop(leader.id);
    await load.more(20);
    total.failovers++;
    const written = await load.stop();
    const keys = Array.from({ length: written }, (_, i) => `key ${i}`);
    const values = await Promise.all(keys.map((key) => clerk.get(key)));
    expect(values).toEqual(keys.map((_, i) => `${i}`));
    expect(cluster.exits).toEqual([]);
    expect(tap.violations).toEqual([]);
  });

  it("closes the connection after a timeout, so that the late reply is not matched to another call", async () => {
    const clerk = newClerk({ attemptTimeoutMs: 300, timeoutMs: waitTimeoutMs });
    const leader = await waitForCppLeader(cppNodes);
    const keys = Array.from({ length: 20 }, (_, i) => `key ${i}`);
    for (const key of keys) await clerk.put(key, `value of ${key}`);
    tap.hold(leader.id, true);
    const lost = await Promise.allSettled(keys.map((key) => clerk.get(key, { timeoutMs: 1_000 })));
    expect(lost.map(({ status }) => status)).toEqual(keys.map(() => "rejected"));
    expect(tap.abandoned).toBeGreaterThan(0);
    tap.hold(leader.id, false);
    const values = await Promise.all(keys.map((key) => clerk.get(key)));
    expect(values).toEqual(keys.map((key) => `value of ${key}`));
    expect(tap.violations).toEqual([]);
    expect(cluster.exits).toEqual([]);
  });

  it("enforces the call's deadline while the cluster has no leader", async () => {
    const clerk = newClerk();
    await clerk.put("x", "1");
    const leader = await waitForCppLeader(cppNodes);
    const [first] = cppNodes.filter((cppNode) => cppNode !== leader);
    await Promise.all([leader.kill(), first!.kill()]);
    await expect(clerk.get("x", { timeoutMs: 500 })).rejects.toMatchObject({ code: "TIMEOUT" });
  });
});
