import { parseAddress } from "../../lib/address.js";
import { isCount, noBytes } from "../../lib/bytes.js";
import type { ServerAddress } from "../../rpc/client/dial.js";
import { decodeMembers, encodeMembers, type Member, type Members } from "../core/members.js";

/** Maximum number of addresses stored per member. */
const maxAddresses = 8;

/** The information that a node advertises in each handshake. */
export interface Introduction {
  /** The node's advertised addresses. */
  readonly Addresses: string[];
  /** The latest committed member list known to the node, encoded by `encodeMembers`. */
  readonly Members: Uint8Array;
}

/**
 * Tracks the cluster's members and their addresses. The local log may be stale after a long downtime, so nodes also
 * exchange this information whenever they connect.
 *
 * A wrong address is harmless: the handshake verifies the peer's identity, and the next address is tried.
 */
export class PeerDirectory {
  /** Called when a new address is discovered for a member that may be disconnected. */
  onMoved: (member: number) => void = () => {};
  /** Called when this node has been removed from the cluster. */
  onRemoved: () => void = () => {};
  /** Called when a peer has a non-empty log, which means that the cluster is not new. */
  onExistingCluster: () => void = () => {};
  /** Returns true if this node has no data and therefore no reliable member list. See `Joining`. */
  hasNoData: () => boolean = () => false;
  /** Called when this node has bootstrapped a single-node cluster, but a peer reports an existing one. */
  onLostMembership: (members: Members) => void = () => {};
  readonly #me: number;
  readonly #ownAddresses: readonly string[];
  /** The initial member list, from the config file or from the node that this one joined through. */
  readonly #first: Members;
  #committed: Members;
  /** The latest member list in the local log. It may be uncommitted and later truncated. */
  #logged: Members;
  /** The local log reflects all membership changes up to this index, which is much higher after a restore. */
  #recordsUpTo = 0;
  /** The addresses that each member has advertised itself. */
  readonly #advertised = new Map<number, readonly string[]>();
  /** The addresses found in member lists, newest first. */
  readonly #recorded = new Map<number, readonly string[]>();

  constructor(me: number, first: Members, ownAddresses: readonly string[]) {
    this.#me = me;
    this.#first = first;
    this.#committed = first;
    this.#logged = first;
    this.#ownAddresses = ownAddresses;
    this.#noteAddresses(first);
  }

  /**
   * The information advertised to peers. A node that has never had a peer omits its member list: if it was restored
   * from a running cluster's backup, that cluster's members would adopt the list and remove each other.
   */
  get introduction(): Introduction {
    if (this.isAlone) return { Addresses: [...this.#ownAddresses], Members: noBytes };
    const members = this.#committed.members.map((member) => ({
      ...member,
      addresses: this.#getAddresses(member.id),
    }));
    return {
      Addresses: [...this.#ownAddresses],
      Members: encodeMembers({ ...this.#committed, members }),
    };
  }

  /** Updates the directory from the local log. */
  updateFromLog(newest: Members, committed: Members, commitIndex = committed.index): void {
    this.#logged = newest;
    this.#noteAddresses(newest);
    this.#learn(committed);
    this.#recordsUpTo = commitIndex;
  }

  /**
   * Processes a handshake introduction from `member` and returns true if it contains new addresses. Its member list is
   * trusted, so call this only for members or for addresses configured by the operator.
   * @throws Error if the introduction is malformed.
   */
  handleIntroduction(member: number, { Addresses, Members: record }: Introduction): boolean {
    const before = this.#getAddresses(member);
    if (record.length > 0) {
      const members = readMembers(record);
      if (members.index > 0) this.onExistingCluster();
      if (!this.isAlone || this.hasNoData()) this.#learn(members);
      // A member list with index 0 comes from a config file and does not prove that the peer has data.
      else if (members.index > 0 && members.nextId > this.#committed.nextId)
        this.onLostMembership(members);
    }
    if (Addresses.length === 0 || this.find(member) === undefined) return false;
    this.#advertised.set(member, Addresses.slice(0, maxAddresses));
    return Addresses.some((address) => !before.includes(address));
  }

  /**
   * Returns an error message if two nodes of a new cluster have different initial members; otherwise null. Differing
   * lists could each elect a leader. Once the log contains a member list, the config files are ignored.
   */
  describeConfigMismatch({ Members: record }: Introduction): string | null {
    if (record.length === 0 || this.isAlone || this.#committed.index > 0) return null;
    const theirs = readMembers(record);
    const [client, server] = [theirs, this.#committed].map(({ members }) =>
      members.map(({ id }) => id).join(", "),
    );
    if (theirs.index > 0 || client === server) return null;
    return `the config files differ: the client lists nodes ${client}, the server lists ${server}`;
  }

  /** Returns the addresses that `member` has advertised, or undefined if there are none. */
  getAdvertisedAddresses(member: number): readonly string[] | undefined {
    const advertised = member === this.#me ? this.#ownAddresses : this.#advertised.get(member);
    return advertised?.length === 0 ? undefined : advertised;
  }

  find(id: number): Member | undefined {
    const { members } = this.#logged.index > this.#committed.index ? this.#logged : this.#committed;
    const isThis = (member: Member): boolean => member.id === id;
    return members.find(isThis) ?? this.#committed.members.find(isThis);
  }

  /** True if this node is the only member that its cluster has ever had. */
  get isAlone(): boolean {
    return Math.max(this.#logged.nextId, this.#committed.nextId) === 1;
  }

  /** True if this node may have lost its member list, and therefore also accepts unknown members. */
  get mayHaveLostMembers(): boolean {
    return this.isAlone || this.hasNoData();
  }

  wasRemoved(id: number): boolean {
    return id >= 0 && id < this.#committed.nextId && this.find(id) === undefined;
  }

  /**
   * True if this node has been removed. This includes the case where a cluster restored from a backup has reassigned
   * this node's ID to a node with a different data directory.
   */
  get isRemoved(): boolean {
    const [before, now] = [this.#first, this.#committed].map(
      ({ members }) => members.find(({ id }) => id === this.#me)?.storageId,
    );
    const isReplaced = before !== undefined && now !== undefined && now !== before;
    return isReplaced || this.wasRemoved(this.#me);
  }

  /** Returns the ID required in the certificate of `member`, or undefined if no certificate is accepted. */
  getCertificateId(member: number): string | undefined {
    const found = this.find(member);
    if (found === undefined) return undefined;
    return (
      found.certificateId ?? this.#first.members.find(({ id }) => id === member)?.certificateId
    );
  }

  /** Returns the candidate addresses of `member`, most likely first. */
  getAddresses(member: number): readonly ServerAddress[] {
    return this.#getAddresses(member).flatMap((text) => parseAddress(text) ?? []);
  }

  #getAddresses(member: number): readonly string[] {
    return merged(this.getAdvertisedAddresses(member), this.#recorded.get(member));
  }

  #learn(members: Members): void {
    this.#noteAddresses(members);
    if (members.index <= Math.max(this.#committed.index, this.#recordsUpTo)) return;
    const { isRemoved } = this;
    this.#committed = members;
    for (const known of [this.#advertised, this.#recorded])
      for (const id of known.keys()) if (this.find(id) === undefined) known.delete(id);
    if (!isRemoved && this.isRemoved) this.onRemoved();
  }

  #noteAddresses({ members }: Members): void {
    for (const { id, addresses } of members)
      this.#recorded.set(id, merged(addresses, this.#recorded.get(id)));
  }
}

function merged(first: readonly string[] = [], then: readonly string[] = []): readonly string[] {
  return [...new Set([...first, ...then])].slice(0, maxAddresses);
}

/** @throws Error if the member list received from a peer is malformed. */
function readMembers(bytes: Uint8Array): Members {
  const record = decodeMembers(bytes) as Members | null;
  const isRecord =
    record !== null &&
    isCount(record.index) &&
    isCount(record.nextId) &&
    isListOf(record.oldVoters, isCount) &&
    isListOf(record.members, (member) => isCount(member?.id) && isListOf(member.addresses, isText));
  if (isRecord) return record;
  throw new Error("malformed member list");
}

function isListOf<T>(list: readonly T[] | undefined, isItem: (item: T) => boolean): boolean {
  return Array.isArray(list) && list.every(isItem);
}

function isText(value: unknown): boolean {
  return typeof value === "string";
}
