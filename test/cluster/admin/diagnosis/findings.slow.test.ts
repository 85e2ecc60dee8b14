import { describe, expect, it, test } from "vitest";
import { diagnose } from "../../../../cluster/admin/diagnosis/diagnosis.js";
import { eventually } from "../../../support/eventually.js";
import { startNodes } from "../../../support/fixtures.js";
import { createStatuses } from "../status.js";

const hourMs = 3_600_000;

function findAll(...args: Parameters<typeof createStatuses>) {
  return diagnose(createStatuses(...args), 0).findings;
}

function headline(...args: Parameters<typeof createStatuses>): string {
  return diagnose(createStatuses(...args), 0).sentence;
}

/** Each clock offset is either an exact value or a [min, max] pair. */
function findSkew(...offsets: readonly (number | readonly [number, number])[]) {
  const nodes = createStatuses(offsets.length).map((node, id) => {
    const offset = offsets[id]!;
    const [minMs, maxMs] = typeof offset === "number" ? [offset, offset] : offset;
    return { ...node, clockOffset: { minMs, maxMs } };
  });
  return diagnose(nodes, 0).findings.map(({ node, what }) => [node, what]);
}

describe("clock skew", () => {
  it("blames the same node, whichever clock measures it", () => {
    const expected = [[2, "The clock of node 2 is 3 hours ahead of the other nodes"]];
    expect(findSkew(0, 20, 3 * hourMs)).toEqual(expected);
    expect(findSkew(-3 * hourMs, -3 * hourMs, 0)).toEqual(expected);
    expect(findSkew(hourMs, hourMs, 4 * hourMs)).toEqual(expected);
  });

  it("blames no node without a majority", () => {
    const expected = [[undefined, "The clock of node 1 is 3 hours behind that of node 0"]];
    expect(findSkew(0, -3 * hourMs)).toEqual(expected);
    expect(findSkew(3 * hourMs, 0, 9 * hourMs)).toEqual(expected);
  });

  it("is reported between the cluster and this machine", () => {
    const expected = [[undefined, "The cluster's clock is 3 hours ahead of this machine's"]];
    expect(findSkew(3 * hourMs)).toEqual(expected);
    expect(findSkew(3 * hourMs, 3 * hourMs, 3 * hourMs)).toEqual(expected);
  });

  it("is neither inferred from a slow response nor hidden by one", () => {
    expect(findSkew(0, 0, [-10, 20_000])).toEqual([]);
    expect(findSkew([-20_000, 10])).toEqual([]);
    expect(findSkew([-10, 20_000], 0, 10_000)).toHaveLength(1);
  });
});

test("mixed software versions are listed with their nodes", () => {
  expect(findAll(3, {}, { version: "1.0.1" })).toMatchObject([
    { id: "mixed-versions", why: expect.stringContaining("1.0.0 on nodes 0, 2; 1.0.1 on node 1") },
  ]);
  expect(findAll(2, {}, { knownVersion: 3 })[0]!.why).toContain("version 3) on node 1");
});

test("the headline reports a limit that has been reached", () => {
  expect(headline(3, { dataBytes: 1000 })).toMatch(/^Storage is full .*writes are rejected/);
  expect(headline(3, { dataBytes: 850 })).toContain("storage is nearly full (850 B of 1000 B)");
  expect(headline(3, { load: { connections: 100 } })).toContain("is at its connection limit");
});

describe("a finding prints the figure that triggered it", () => {
  test("the median for a slow disk", () => {
    const usual = { load: { syncP50Ms: 2, syncP99Ms: 107.6 } };
    const [slow] = findAll(3, usual, usual, { load: { syncP50Ms: 45, syncP99Ms: 54 } });
    expect(slow!.why).toContain("median fsync latency is 45.0 ms, compared with 2.0 ms");
  });

  test("the queue wait for a node that is only half busy", () => {
    const [busy] = findAll(3, { load: { busy: 0.6, stages: [{ name: "queue", p50Ms: 64 }] } });
    expect(busy!.why).toContain("median queue wait of 64 ms");
  });

  test("the share of the bytes for a client that sends few requests", () => {
    const clients = [{ peer: "10.0.0.9:1", callsPerS: 10, bytesPerS: 9e6, connections: 1 }];
    const load = { busy: 1, allCallsPerS: 1000, allBytesPerS: 1e7, clients };
    expect(findAll(3, { load })[0]!.why).toContain("90% of all bytes");
  });
});

test("a watcher that stops reading is reported with its address", async () => {
  const cluster = await startNodes(1);
  const clerk = cluster.clerk();
  const { revision: fromRevision } = await clerk.put("x", "1");
  // Read one event, then stop reading.
  await cluster.clerk().watch("x", { fromRevision })[Symbol.asyncIterator]().next();
  const stalled = await eventually("the finding", async () => {
    await clerk.put("x", "x".repeat(100_000));
    const { findings } = diagnose(await clerk.status(), Date.now());
    return findings.find(({ id }) => id === "watcher-stalled");
  });
  expect(stalled.what).toBe("A watcher on node 0 is not reading events");
  expect(stalled.why).toMatch(/client 127\.0\.0\.1:\d+/);
});
