import { canonicalAddress, parseAddress } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { SplitBrainError } from "../../lib/splitBrainError.js";
import { findMember, type Member, type Members } from "../../raft/core/index.js";
import type { Sighting } from "./probes.js";
import { findConflict, type Conflict } from "./splitBrain.js";

/** What a starting node knows from its configuration, its directory and its peers. */
export interface StartSituation {
  /** The ID in the configuration or the directory, if there is one. */
  readonly id: number | undefined;
  /** From the member file, if the directory belongs to a cluster. */
  readonly stored?: { readonly publicKey: string; readonly members: Members } | undefined;
  /** The members with which the node may bootstrap a cluster. */
  readonly listed: Members;
  /** The node's advertised addresses; null if it opens no port. */
  readonly addresses: readonly string[] | null;
  readonly certificateId?: string | undefined;
  /** The only cluster that the node may enter. Default: any. */
  readonly clusterId?: string | undefined;
  /** Set by `--join`: an empty node becomes a new member, even at the address of an old one. */
  readonly mustJoin: boolean;
  /** The nodes that have responded, by address. */
  readonly found: ReadonlyMap<string, Sighting>;
}

/**
 * "bootstrap" and "replace" only claim an ID. The node has a cluster once all founders agree, or once the leader has
 * recorded its key: see `chooseCluster`.
 */
export type StartDecision =
  | { readonly action: "restart"; readonly id: number; readonly splitBrain: string | undefined }
  | { readonly action: "bootstrap" | "replace"; readonly id: number }
  | { readonly action: "join" | "wait"; readonly id?: undefined }
  | { readonly action: "reject"; readonly error: Error; readonly conflict?: Conflict };

/** Decides how a node starts, whether it is a server, embedded or simulated. */
export function decideStart(situation: StartSituation): StartDecision {
  const { id, stored, listed, addresses, clusterId, found } = situation;
  if (stored !== undefined) return decideRestart(id!, stored, situation);
  const mayBootstrap = clusterId === undefined && listed.members.length > 0;
  if (id !== undefined) return { action: mayBootstrap ? "bootstrap" : "replace", id };
  if (situation.mustJoin) return { action: "join" };
  const lists = [...found].flatMap(([address, { members }]) =>
    members?.clusterId !== undefined && members.clusterId === (clusterId ?? members.clusterId)
      ? [{ ...members, address }]
      : [],
  );
  const [newest] = lists.toSorted((a, b) => b.index - a.index);
  if (newest === undefined) {
    const founder = listed.members.find((it) => addresses === null || isAt(it, addresses));
    return mayBootstrap && founder ? { action: "bootstrap", id: founder.id } : { action: "wait" };
  }
  const other = lists.find((it) => it.clusterId !== newest.clusterId);
  if (other !== undefined) {
    const both = [newest, other].map((it) => `${it.address} belongs to cluster ${it.clusterId}`);
    const advice = `Clusters can't be merged: keep the dataDir of one cluster, and move the others away`;
    return reject("peers", `${both.join(", but ")}. ${advice}`);
  }
  const own = findOwnMember(newest, situation);
  return own === undefined ? { action: "join" } : { action: "replace", id: own.id };
}

function decideRestart(
  id: number,
  { publicKey, members: list }: NonNullable<StartSituation["stored"]>,
  { addresses, found }: StartSituation,
): StartDecision {
  const { members, clusterId } = list;
  if (addresses === null && members.length > 1) {
    const advice = `pass "address", "peers" and "secret" or "certs"`;
    return reject(
      "address",
      `is missing, but the data directory belongs to a cluster of ${members.length} members: ${advice}`,
    );
  }
  // Reject a restored directory at an address that is reserved for another member, which could then never start.
  const own = findMember(list, id);
  const reserved = members.find((it) => !it.publicKey && isAt(it, addresses));
  if (own !== undefined && reserved !== undefined && !isAt(own, addresses)) {
    const advice = `move the directory to the instance at ${own.addresses.join(", ")}`;
    return reject(
      "address",
      `${addresses!.join(", ")} is reserved for node ${reserved.id}, but the data directory holds node ${id}: ${advice}`,
    );
  }
  const conflict = findConflict({ id, publicKey, clusterId }, list, found);
  return conflict?.preventsStart === true
    ? { action: "reject", error: new SplitBrainError(conflict.evidence), conflict }
    : { action: "restart", id, splitBrain: conflict?.evidence };
}

function findOwnMember(
  { members }: Members,
  { certificateId, addresses }: StartSituation,
): Member | undefined {
  // A replacement may have the address of the member that it replaces, and always has a higher ID.
  const newestFirst = members.toSorted((a, b) => b.id - a.id);
  return (
    newestFirst.find((it) => certificateId !== undefined && it.certificateId === certificateId) ??
    newestFirst.find((it) => isAt(it, addresses))
  );
}

export function isAt(member: Member, addresses: readonly string[] | null): boolean {
  const parsed = member.addresses.flatMap((text) => parseAddress(text) ?? []);
  return parsed.some(({ host, port }) => addresses?.includes(canonicalAddress(host, port)));
}

function reject(option: string, problem: string): StartDecision {
  return { action: "reject", error: new ConfigError(option, 0, problem) };
}
