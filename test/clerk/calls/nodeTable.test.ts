import { expect, test } from "vitest";
import type { ClusterMember, MemberList } from "../../../clerk/calls/memberList.js";
import { NodeTable } from "../../../clerk/calls/nodeTable.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";
import { FakeNode } from "../../support/fakeNode.js";

const environment = new VirtualEnvironment();

function memberAt(id: number, at: number): ClusterMember {
  return {
    id,
    role: "voter",
    addresses: [`node:${at}`],
    becomesVoter: false,
    replaces: undefined,
    reachable: undefined,
    behind: undefined,
    certificateId: undefined,
  };
}

/** The member list reported by member 0, with member 1 on `port`. */
function membersWith(port: number, index: number): MemberList {
  return {
    reportedBy: 0,
    leader: undefined,
    index,
    members: [memberAt(0, 1), memberAt(1, port)],
    oldVoters: [],
    clusterId: undefined,
    generation: 0,
    revokedCertificates: [],
  };
}

test("a new address is kept when a freshly started node reports the old one", () => {
  const provided = [1, 2].map((port) => ({ host: "node", port }));
  const table = new NodeTable(provided, () => new FakeNode(environment, "node:1"));
  const portsAfter = (port: number, index: number): number[] => {
    table.update(table.all[0]!, membersWith(port, index));
    return table.find(1)!.addresses.map((address) => address.port);
  };
  expect(portsAfter(3, 0)).toContain(3);
  expect(portsAfter(2, 0)).toContain(3);
  for (let port = 4; port < 100; port++) portsAfter(port, 0);
  expect(portsAfter(100, 0).length).toBeLessThan(20);
  // This member list has a higher index.
  expect(portsAfter(5, 1)).not.toContain(99);
});
