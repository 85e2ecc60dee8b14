import { parseAddress } from "../../lib/address.js";
import { Cluster_Stub, mprpc } from "../../proto/index.js";
import { MprpcChannel, RpcError, RpcStatus, type ClientTlsOptions } from "../../rpc/index.js";
import { eventually } from "./eventually.js";
import type { Address, ProcessCluster } from "./processCluster.js";

/** Calls the `Cluster` service on whichever of `nodes` is the leader. */
export function atLeader<T extends object>(
  nodes: readonly Address[],
  call: (stub: Cluster_Stub) => Promise<T>,
  tls?: ClientTlsOptions,
): Promise<T> {
  return eventually("the leader to respond", async () => {
    for (const { host, port } of nodes) {
      const channel = new MprpcChannel({ host, port, ...(tls && { tls }) });
      try {
        return await call(new Cluster_Stub(channel));
      } catch (error) {
        if (!(error instanceof RpcError) || error.status !== RpcStatus.UNAVAILABLE) throw error;
      } finally {
        channel.close();
      }
    }
    return undefined;
  });
}

/** Returns the leader's member list. */
export function membersAt(
  nodes: readonly Address[],
  tls?: ClientTlsOptions,
): Promise<mprpc.cluster.v1.MemberList> {
  return atLeader(nodes, listOfLeader, tls);
}

async function listOfLeader(stub: Cluster_Stub): Promise<mprpc.cluster.v1.MemberList> {
  const list = await stub.ListMembers({});
  if (list.leader === list.reported_by) return list;
  throw new RpcError(RpcStatus.UNAVAILABLE, "not the leader");
}

/** Waits until exactly `ids` are voters and no membership change is in progress. */
export async function waitForVoters(
  { nodes }: { readonly nodes: readonly Address[] },
  ...ids: readonly number[]
): Promise<void> {
  await eventually(`the voters are ${ids.join()}`, async () => {
    const { members: all, old_voters } = await membersAt(nodes);
    const voters = all
      .filter(({ role }) => role === mprpc.cluster.v1.Member.Role.VOTER)
      .map(({ id }) => id);
    return old_voters.length === 0 && String(voters.toSorted((a, b) => a - b)) === String(ids);
  });
}

/** The IDs of the voters, once no membership change is in progress. */
export function settledVoters({ client }: ProcessCluster): Promise<number[]> {
  return eventually("the membership is settled", async () => {
    const { members, oldVoters, leader } = await client.members.list();
    const isSettled = oldVoters.length === 0 && members.every(({ role }) => role === "voter");
    return leader !== undefined && isSettled && members.map(({ id }) => id);
  });
}

/** Starts a new node, and waits until it is a voter. */
export async function addNode(cluster: ProcessCluster, ...args: readonly string[]): Promise<void> {
  const { members } = await cluster.client.members.list();
  const seeds = members.flatMap(({ addresses }) => addresses.map((text) => parseAddress(text)!));
  const node = await cluster.join(cluster.nextId, args, seeds);
  await eventually(`node ${node.id} is a voter`, async () => {
    if (cluster.exits.includes(node)) throw new Error(`node ${node.id} exited: ${node.output}`);
    return (await settledVoters(cluster)).includes(node.id);
  });
}

export async function replaceNode(cluster: ProcessCluster, id: number): Promise<void> {
  await addNode(cluster, "--replace", `${id}`);
  await expectRemoved(cluster, id);
}

export async function removeNode(cluster: ProcessCluster, id: number): Promise<void> {
  await cluster.client.members.remove(id);
  await expectRemoved(cluster, id);
}

async function expectRemoved({ processes }: ProcessCluster, id: number): Promise<void> {
  const node = processes.get(id)!;
  const { code } = await node.exited;
  if (code !== 78)
    throw new Error(
      `node ${id} exited with ${code} instead of the exit code for removal: ${node.output}`,
    );
}
