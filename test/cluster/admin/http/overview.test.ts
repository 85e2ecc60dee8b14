import { expect, test } from "vitest";
import { formatStatus } from "../../../../cli/status.js";
import type { ClusterView } from "../../../../cluster/admin/clusterView.js";
import { buildOverview } from "../../../../cluster/admin/http/overview.js";
import type { NodeStatus } from "../../../../proto/nodeStatus.js";
import { createStatuses } from "../status.js";

/** Builds the overview as served by node 1. */
function createOverview(nodes: readonly NodeStatus[], isRemoved = false) {
  const members = nodes.map(({ id, address }) => ({ id, addresses: [address], role: "voter" }));
  const view = {
    config: {
      replica: {
        status: {},
        raft: {
          id: 1,
          term: 1,
          members: { members },
          committedMembers: {},
          status: () => ({ role: "follower", leader: 0 }),
        },
      },
    },
    adminUrls: new Map(),
    isRemoved,
    getLatest: () => ({ atMs: 100_000, nodes }),
  };
  return buildOverview(view as unknown as ClusterView, "admin");
}

test("a node claims nothing about the cluster before its first poll, or after its removal", () => {
  const unknown = { findings: [], leader: null };
  const connecting = { staleCause: "connecting", verdict: "notice", sentence: "Connecting…" };
  expect(createOverview([])).toMatchObject({ ...unknown, ...connecting });
  expect(createOverview([], true)).toMatchObject({ ...unknown, staleCause: "removed" });
});

test.each([
  ["has lost its quorum", createStatuses(3, {}, "timed out", "timed out")],
  ["has stepped down since the poll", createStatuses(3, { role: "follower" }, { role: "leader" })],
])("a leader that %s is not marked as one", (_, statuses) => {
  const { leader, nodes } = createOverview(statuses);
  expect(leader).toBe(null);
  expect(nodes.map(({ role }) => role)).not.toContain("leader");
});

test("the status command marks a leader that has lost its quorum", () => {
  const table = formatStatus(createStatuses(3, {}, "timed out", "timed out"));
  expect(table).toMatch(/^0 .* leader .* has lost its quorum$/m);
});

test("leader-only metrics are unknown while the leader is unreachable", () => {
  const { rates, nodes } = createOverview(createStatuses(3, "timed out"));
  expect(rates.writesPerS).toBe(null);
  expect(nodes.map(({ lagEntries }) => lagEntries)).toEqual([null, null, null]);
});

test("the lag of a node that the leader has never reached is unknown, as is unmeasured disk space", () => {
  const peers = [{ nodeId: 1, matchIndex: 7, reachable: true }, { nodeId: 2 }];
  const { nodes } = createOverview(createStatuses(3, { peers, diskFreeBytes: 5 }, {}, "timed out"));
  expect(nodes.map(({ lagEntries }) => lagEntries)).toEqual([0, 3, null]);
  expect(nodes.map(({ diskFreeBytes }) => diskFreeBytes)).toEqual([5, null, null]);
});

test("a node's start time does not depend on its wall clock", () => {
  const nodes = createStatuses(2, { uptimeMs: 40_000, load: { startedMs: 9_000_000 } });
  expect(createOverview(nodes).nodes[0]!.startedMs).toBe(60_000);
});

test("each node lists the links that it has probed, and one that has not responded lists none", () => {
  const { nodes } = createOverview(createStatuses(3, {}, {}, "timed out"));
  expect(nodes[0]!.links).toEqual([
    { to: 1, problem: "" },
    { to: 2, problem: "timed out" },
  ]);
  expect(nodes[2]!.links).toEqual([]);
});
