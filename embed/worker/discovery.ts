/**
 * Determines which member an instance is, from its directory and its peers. The options don't say: IDs follow the order
 * of the sorted `peers` only in a cluster that was bootstrapped from that very list.
 */
import { readdir, rename, rm } from "node:fs/promises";
import path from "node:path";
import { readMemberState } from "../../cluster/identity/quarantine.js";
import { canonicalAddress, parseAddress } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { Cluster_Stub, type mprpc } from "../../proto/index.js";
import { findMember, type Members } from "../../raft/core/index.js";
import { WalPersister } from "../../raft/persister/index.js";
import { type ChannelOptions, MprpcChannel } from "../../rpc/mprpcChannel.js";
import type { WorkerOptions } from "../options.js";

type MemberList = mprpc.cluster.v1.MemberList;

export interface StoredMember {
  readonly id: number;
  /** Null if the node does not belong to a cluster yet. */
  readonly members: Members | null;
}

/** A peer that belongs to a cluster. */
export interface Sighting {
  readonly address: string;
  readonly list: MemberList;
}

const probeTimeoutMs = 1_000;

/**
 * Returns null for an empty directory.
 * @throws ConfigError if the directory holds several nodes, StorageError if the member file is corrupt.
 */
export async function readStoredMember(dataDir: string): Promise<StoredMember | null> {
  const names = await readdir(dataDir);
  const ids = new Set(names.flatMap((name) => /^node(\d+)(\.rebuilding)?$/.exec(name)?.[1] ?? []));
  if (ids.size > 1) {
    const problem = `${dataDir} holds the data of nodes ${[...ids].join(", ")}: give each instance a directory with only its own node<ID> subdirectory`;
    throw new ConfigError("dataDir", 0, problem);
  }
  if (ids.size === 0) return null;
  const id = Number([...ids][0]);
  const state = await readMemberState(path.join(dataDir, `node${id}`));
  return { id, members: state?.members ?? null };
}

/** @throws ConfigError if the options contradict the member list in the directory. */
export function checkStoredMember(id: number, list: Members, options: WorkerOptions): void {
  const { dataDir, network } = options;
  if (network === null) {
    if (list.members.length === 1) return;
    const problem = `is missing, but ${dataDir} belongs to a cluster of ${list.members.length} members: pass "address", "peers" and "secret" or "certs"`;
    throw new ConfigError("address", 0, problem);
  }
  if (hasAddress(findMember(list, id), network.address)) return;
  // A restored directory on the wrong instance would leave that member without a node forever.
  const other = list.members.find((it) => !it.publicKey && hasAddress(it, network.address));
  if (other === undefined) return;
  const own = findMember(list, id)?.addresses.join(", ");
  const problem = `${network.address} is reserved for node ${other.id}, but ${dataDir} holds node ${id}: move the directory to the instance at ${own}`;
  throw new ConfigError("address", 0, problem);
}

/**
 * Deletes the directory of a node that has never belonged to a cluster.
 * @throws ConfigError if it has a log nevertheless, StorageError if it is in use or corrupt.
 */
export async function discardEmptyNode(dataDir: string, id: number): Promise<void> {
  const directory = path.join(dataDir, `node${id}`);
  const persister = await WalPersister.open(directory, { nodeId: id });
  const { snapshot, evicted, entries } = persister.recovered;
  await persister.close();
  if (snapshot || evicted || entries.length > 0) {
    const problem = `${directory} has data but no cluster ID: start it with "npx mprpc-raft server" to finish its migration or to diagnose it`;
    throw new ConfigError("dataDir", 0, problem);
  }
  // Rename first, because a partly deleted directory would look corrupt after a crash.
  const trash = path.join(dataDir, "discarded");
  await rm(trash, { recursive: true, force: true });
  await rm(`${directory}.rebuilding`, { force: true });
  await rename(directory, trash);
  await rm(trash, { recursive: true });
}

/** Asks the given nodes for their member lists, and the leaders that they name. Skips those that don't respond. */
export async function findClusters(
  addresses: readonly string[],
  options: ChannelOptions,
): Promise<Sighting[]> {
  const askAll = async (all: Iterable<string>): Promise<Sighting[]> =>
    (await Promise.all(Array.from(all, (address) => ask(address, options)))).flat();
  const sightings = await askAll(addresses);
  const leaders = sightings
    .flatMap(({ list }) => list.members.find(({ id }) => id === list.leader)?.addresses ?? [])
    .filter((address) => !addresses.includes(address));
  return [...sightings, ...(await askAll(new Set(leaders)))];
}

async function ask(address: string, options: ChannelOptions): Promise<Sighting[]> {
  const channel = new MprpcChannel({ ...parseAddress(address)!, ...options });
  try {
    const list = await new Cluster_Stub(channel).ListMembers({}, { timeoutMs: probeTimeoutMs });
    return list.cluster_id === "" ? [] : [{ address, list }];
  } catch {
    // The node's own handshakes log the reasons that need attention.
    return [];
  } finally {
    channel.close();
  }
}

/** @throws ConfigError unless all sightings agree on the cluster. */
export function checkOneCluster(sightings: readonly Sighting[]): void {
  const owners = new Map(sightings.map(({ address, list }) => [list.cluster_id, address]));
  if (owners.size <= 1) return;
  const found = Array.from(owners, ([id, owner]) => `${owner} belongs to cluster ${id}`);
  const advice = `Clusters can't be merged: keep the dataDir of one cluster, and move the others away`;
  throw new ConfigError("peers", 0, `${found.join(", but ")}. ${advice}`);
}

/** Returns the ID of the member whose place an empty node takes, or undefined if the node is new to the cluster. */
export function findOwnId(
  { members }: MemberList,
  address: string,
  certificateId: string | undefined,
): number | undefined {
  const byCertificate = members.filter(
    (it) => certificateId && it.certificate_id === certificateId,
  );
  const byAddress = members.filter((member) => hasAddress(member, address));
  // A replacement may have the address of the member that it replaces, and always has a higher ID.
  const ids = (byCertificate.length > 0 ? byCertificate : byAddress).map(({ id }) => id);
  return ids.length === 0 ? undefined : Math.max(...ids);
}

function hasAddress(
  member: { readonly addresses?: readonly string[] | null } | undefined,
  address: string,
): boolean {
  const own = member?.addresses?.flatMap((text) => parseAddress(text) ?? []) ?? [];
  return own.some(({ host, port }) => canonicalAddress(host, port) === address);
}
