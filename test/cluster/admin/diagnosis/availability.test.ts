import { describe, expect, it } from "vitest";
import { diagnose, type Verdict } from "../../../../cluster/admin/diagnosis/diagnosis.js";
import type { NodeStatus } from "../../../../proto/nodeStatus.js";
import { Prng } from "../../../support/prng.js";
import { toFailure, createStatuses } from "../status.js";

const rejected = "connect ECONNREFUSED";
const follower = { role: "follower", peers: [] };

/** @param links broken links; "1>2" means that node 1 can't reach node 2. */
function breakLinks(
  nodes: NodeStatus[],
  links: readonly string[],
  problem = "timed out",
): NodeStatus[] {
  return nodes.map((node) => {
    if (node.status === null) return node;
    const probes = node.status.links.map((link) =>
      links.includes(`${node.id}>${link.nodeId}`) ? { ...link, ...toFailure(problem) } : link,
    );
    return { ...node, status: { ...node.status, links: probes } };
  });
}

/** Makes the given nodes unreachable from the caller, but not from their peers. */
function hide(
  nodes: NodeStatus[],
  ids: readonly number[],
  fields: Partial<NodeStatus> = {},
): NodeStatus[] {
  return nodes.map((node) =>
    ids.includes(node.id) ? { ...node, status: null, problem: "timed out", ...fields } : node,
  );
}

function judge(nodes: NodeStatus[]): Verdict & { ids: string[] } {
  const verdict = diagnose(nodes, 0);
  expect(JSON.stringify(verdict)).not.toMatch(/data recover|--new-cluster|--rebuild/);
  for (const { remedy } of verdict.findings)
    expect(remedy.split(" ").length).toBeLessThanOrEqual(42);
  return { ...verdict, ids: verdict.findings.map(({ id }) => id) };
}

describe("fault tolerance", () => {
  it("is zero if two of three nodes can't reach each other", () => {
    expect(judge(breakLinks(createStatuses(3), ["1>2", "2>1"]))).toMatchObject({
      severity: "warning",
      faultTolerance: 0,
      sentence:
        "The cluster is available, but peer connections are failing: nodes 1 and 2 can't reach each other. Another node failure may cause an outage.",
    });
  });

  it("counts a link only if it works in both directions", () => {
    const { faultTolerance, sentence } = judge(breakLinks(createStatuses(3), ["2>1"]));
    expect(faultTolerance).toBe(0);
    expect(sentence).toContain("node 2 can't reach node 1");
  });

  it("matches a brute-force search over all failure combinations", () => {
    const random = new Prng(1);
    for (let round = 0; round < 60; round++) {
      const size = 3 + (round % 5);
      const ids = Array.from({ length: size }, (_, id) => id);
      const pairs = ids.flatMap((a) => ids.flatMap((b) => (a === b ? [] : `${a}>${b}`)));
      const links = pairs.filter(() => random.chance(0.08));
      const subsets = Array.from({ length: 2 ** size }, (_, bits) =>
        ids.filter((id) => (bits >> id) & 1),
      );
      const quorums = subsets.filter(
        (set) =>
          set.length > size / 2 && set.every((a) => set.every((b) => !links.includes(`${a}>${b}`))),
      );
      const fatal = subsets.filter((failed) =>
        quorums.every((set) => set.some((id) => failed.includes(id))),
      );
      const expected = Math.max(0, Math.min(...fatal.map(({ length }) => length)) - 1);
      expect({
        links,
        faultTolerance: judge(breakLinks(createStatuses(size), links)).faultTolerance,
      }).toEqual({
        links,
        faultTolerance: expected,
      });
    }
  });

  it("does not count a voter that is still being rebuilt", () => {
    expect(judge(createStatuses(3, {}, { joining: true }))).toMatchObject({
      faultTolerance: 0,
      ids: ["node-joining"],
    });
  });

  it("does not count a voter that is far behind", () => {
    const peers = [{ nodeId: 1, matchIndex: 10, reachable: true }];
    expect(judge(createStatuses(3, { lastLogIndex: 50_000, peers }))).toMatchObject({
      faultTolerance: 0,
      ids: ["node-behind"],
    });
  });

  it("is not reduced by the broken links of a learner", () => {
    const nodes = createStatuses(4, { voters: [0, 1, 2], commitIndex: 11 });
    expect(judge(breakLinks(nodes, ["3>1"]))).toMatchObject({
      faultTolerance: 1,
      ids: ["links-broken"],
    });
  });
});

describe("a node that the caller can't reach", () => {
  it("is not reported as down while other nodes reach it", () => {
    expect(judge(hide(createStatuses(3, {}, { leaderId: 0 }), [0]))).toMatchObject({
      ids: ["node-unreachable"],
      sentence:
        "The cluster is available, but node 0 is reachable from its peers, but not from this host. Fault tolerance can't be verified: it is at most 1 of 3 nodes.",
    });
  });

  it("is confirmed to be down only by its peers", () => {
    const confirmation = "Its peers can't reach it either";
    expect(judge(createStatuses(3, {}, {}, rejected)).findings[0]!.why).toContain(confirmation);
    const unconfirmed = judge(createStatuses(3, { links: [] }, { links: [] }, rejected));
    expect(unconfirmed.ids).toContain("node-down");
    expect(JSON.stringify(unconfirmed)).not.toContain(confirmation);
  });

  it("is described by its peers' error if that is more specific", () => {
    const nodes = createStatuses(3, {}, {}, "versionMismatch");
    const [finding] = judge(hide(nodes, [2])).findings;
    expect(finding!.remedy).toContain("Upgrade the node");
  });
});

describe("without a leader, the diagnosis", () => {
  it("does not claim that an unreachable majority is down", () => {
    const [finding] = judge(createStatuses(5, follower, {}, rejected, rejected, rejected)).findings;
    expect(finding!.what).toContain("No leader or quorum is reachable from this host");
    expect(finding!.why).toContain("only 2 of 5 voters can be reached, and a quorum is 3");
  });

  it.each([rejected, { joining: true }])("names the recovery after its condition: %j", (lost) => {
    const [finding] = judge(createStatuses(3, { ...follower, term: 4 }, lost, lost)).findings;
    expect(finding!.remedy).toMatch(/Only if .* permanently lost.* recovering-from-quorum-loss/);
  });

  it("does not trust a leader that has lost its quorum, or followers of a dead leader", () => {
    expect(judge(createStatuses(3, {}, rejected, rejected)).ids).toContain("no-leader");
    expect(judge(createStatuses(3, rejected, { leaderId: 0 })).ids).toContain("no-leader");
  });

  it("blames the network only if links are broken", () => {
    const nodes = createStatuses(3, follower);
    expect(JSON.stringify(judge(nodes))).not.toContain("network");
    const { findings } = judge(breakLinks(nodes, ["0>1", "1>2", "2>0"]));
    expect(findings[0]!.why).toContain(
      "a network partition prevents them from forming a quorum of 2",
    );
  });

  it("explains that nodes without data do not vote", () => {
    const { findings } = judge(
      createStatuses(3, { ...follower, term: 4 }, { joining: true }, rejected),
    );
    expect(findings[0]!.why).toContain("no data on node 1");
  });
});

it("suggests clock skew as a cause of certificate errors between nodes", () => {
  const problem = "TLS handshake with 10.0.0.1:1: CERT_HAS_EXPIRED";
  const { ids, findings } = judge(breakLinks(createStatuses(3), ["2>0", "2>1"], problem));
  expect(ids).toEqual(["node-cut-off"]);
  expect(findings[0]!.remedy).toContain("clock skew");
});

it.each([
  ["connecting to login.example:1: getaddrinfo ENOTFOUND", "hostname"],
  ["versionMismatch", "Upgrade"],
])("finds the cause of %j", (problem, remedy) => {
  const { findings } = judge(breakLinks(createStatuses(3), ["2>0"], problem));
  expect(findings[0]!.remedy).toContain(remedy);
});

it("explains why a single node withholds its status", () => {
  const brief = { knownVersion: 0, lastLogIndex: 0, links: [] };
  const { findings, faultTolerance } = judge(createStatuses(3, {}, {}, brief));
  expect(findings[0]!.what).toContain("not authorized to view the status of node 2");
  expect(faultTolerance).toBe(0);
});

it("never advises restarting a node that may be a C++ node", () => {
  const { findings } = judge(createStatuses(3, { allowsCppNodes: true }, {}, "timed out"));
  expect(findings[0]!.remedy).toContain("a restart erases the data of a C++ node");
  expect(findings[0]!.remedy).not.toMatch(/then restart it/i);
});

describe("empty nodes in a mixed cluster", () => {
  const empty = {
    ...follower,
    allowsCppNodes: true,
    joining: true,
    term: 5,
    commitIndex: 0,
    lastLogIndex: 0,
  };

  it.each([0, 5])("are advised to use --new-cluster, with a warning, in term %i", (term) => {
    const nodes = createStatuses(3, { ...empty, term }, { ...empty, term }, rejected);
    expect(diagnose(nodes, 0).findings[0]!.remedy).toMatch(
      /nodes 0 and 1 with --new-cluster.*can lose/,
    );
  });

  it("are not if another node has data", () => {
    const nodes = createStatuses(3, empty, { ...follower, allowsCppNodes: true }, rejected);
    expect(judge(nodes).ids).toContain("no-leader");
  });
});

describe.each(["forgedMemberFile", "wrongMemberKey"])("the remedy for %s", (reason) => {
  it.each([
    { size: 3, links: ["0>2", "2>0", "1>2", "2>1"], id: "node-cut-off" },
    { size: 2, links: ["0>1", "1>0"], id: "links-broken" },
  ])("moves a directory only under a condition, in a cluster of $size", ({ size, links, id }) => {
    const { findings } = judge(breakLinks(createStatuses(size), links, reason));
    const { remedy } = findings.find((finding) => finding.id === id)!;
    expect(remedy).toContain("Only if a node stays cut off while the others have a leader, move");
    expect(remedy).not.toContain("delete");
  });
});

it("does not blame the only voter if its learners are cut off from it", () => {
  const alone = { voters: [0] };
  const links = ["0>1", "1>0", "0>2", "2>0"];
  const nodes = breakLinks(createStatuses(3, alone, alone, alone), links, "forgedMemberFile");
  expect(judge(nodes).ids).toContain("links-broken");
  expect(judge(nodes).ids).not.toContain("node-cut-off");
});
