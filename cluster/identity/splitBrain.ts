/** Finds proof of a second history among a node's peers. See "Split brain" in docs/guides/cluster.md. */
import { parseAddress } from "../../lib/address.js";
import type { Members } from "../../raft/core/index.js";
import type { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import type { Peer } from "../../raft/handshake/peerDirectory.js";
import { MprpcChannel, type ChannelOptions } from "../../rpc/mprpcChannel.js";

type Identity = Pick<Peer, "id" | "publicKey" | "incarnation" | "clusterId">;

export interface Conflict {
  readonly evidence: string;
  /** False if this node's cluster still has its majority, which must be able to restart. */
  readonly preventsStart: boolean;
}

const probeTimeoutMs = 1_000;

/** Resolves to the authenticated node at `address`, or to undefined if none answers in time. */
export async function identify(
  address: string,
  handshake: NodeHandshake,
  tls: ChannelOptions["tls"],
): Promise<Peer | undefined> {
  const server = parseAddress(address);
  if (server === null) return undefined;
  let peer: Peer | undefined;
  const credentials = handshake.credentialsFor(null, { onProbed: (found) => (peer = found) });
  const channel = new MprpcChannel({ ...server, credentials, ...(tls && { tls }) });
  let timer: NodeJS.Timeout | undefined;
  await new Promise<void>((resolve) => {
    channel.onConnected = channel.onConnectionLost = channel.onConnectFailed = () => resolve();
    timer = setTimeout(resolve, probeTimeoutMs);
    channel.connectNow();
  });
  clearTimeout(timer);
  channel.close();
  return peer;
}

/** @param found the nodes that answered at the addresses of the members and the seeds. */
export function findConflict(
  self: Identity,
  { members, nextId }: Members,
  found: ReadonlyMap<string, Identity>,
): Conflict | undefined {
  for (const [address, { publicKey, incarnation }] of found)
    if (publicKey === self.publicKey && incarnation !== self.incarnation)
      return {
        evidence: `${address} runs from a copy of the data directory of node ${self.id}`,
        preventsStart: true,
      };
  const isForeign = (address: string): boolean =>
    (found.get(address)?.clusterId ?? self.clusterId) !== self.clusterId;
  // A seed of a cluster that has had other members may simply be outdated.
  const wasAlwaysAlone = nextId === 1;
  const others = members.filter(({ id }) => id !== self.id);
  // Another node at the own address is a port conflict.
  const seeds = [...found.keys()].filter((at) => !members.some((it) => it.addresses.includes(at)));
  const address = (wasAlwaysAlone ? seeds : others.flatMap((it) => it.addresses)).find(isForeign);
  if (address === undefined) return undefined;
  const voters = members.filter(({ role }) => role !== "learner");
  // A restored cluster is not established until its other members have been admitted.
  const expected = others.every(({ publicKey }) => publicKey === undefined) ? members : voters;
  const taken = expected.filter((it) => others.includes(it) && it.addresses.some(isForeign));
  return {
    evidence: describeOtherCluster(address, found.get(address)!.clusterId!, self.clusterId!),
    preventsStart: wasAlwaysAlone || 2 * taken.length >= expected.length,
  };
}

export function describeOtherCluster(peer: string, theirs: string, ours: string): string {
  return `${peer} belongs to cluster ${theirs}, but this node belongs to cluster ${ours}`;
}
