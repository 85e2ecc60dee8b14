import { parseAddress } from "../../lib/address.js";
import { isCount, noBytes } from "../../lib/bytes.js";
import type { ServerAddress } from "../../rpc/client/dial.js";
import { decodeMembers, encodeMembers, type Member, type Members } from "../core/members.js";

/** How many addresses of one member are kept. */
const maxAddresses = 8;

/** What a node tells in each handshake. */
export interface Introduction {
  /** Where the node can be reached. */
  readonly Addresses: string[];
  /** The newest committed record of the members that the node knows, from `encodeMembers`. */
  readonly Members: Uint8Array;
}

/**
 * Who the members are, and where they can be reached. What the log of this node says may be old, because the
 * node was down for long. So any two nodes that connect tell each other what they know.
 *
 * An address may be wrong: the handshake proves who answers there, and the next address is tried.
 */
export class PeerDirectory {
  /** A member that this node may not be connected to can be reached at an address that was unknown. */
  onMoved: (member: number) => void = () => {};
  /** This node was a member, and is none any more. */
  onRemoved: () => void = () => {};
  /** Another node has a log, so the cluster is not new. */
  onOldCluster: () => void = () => {};
  /** Whether this node has no data, and can't know who the members are: see `Joining`. */
  hasNoData: () => boolean = () => false;
  /** This node believes that it is alone in a new cluster, but these members have the data of an older one. */
  onForgotten: (members: Members) => void = () => {};
  readonly #me: number;
  readonly #ownAddresses: readonly string[];
  /** From the node list, or from the node that this one joined through. */
  readonly #first: Members;
  #committed: Members;
  /** The newest record in this node's log. It may be removed from there again. */
  #logged: Members;
  /** This node's log has all records up to this index. A cluster that was restored from a backup begins far beyond. */
  #recordsUpTo = 0;
  /** What the members themselves have told. */
  readonly #told = new Map<number, readonly string[]>();
  /** What records have said, the newest first. */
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
   * What this node tells others. If it has never had another member, it names none. The others may belong to an older
   * cluster, from whose backup this node was restored: they would believe this node, and forget each other.
   */
  get introduction(): Introduction {
    if (this.isAlone) return { Addresses: [...this.#ownAddresses], Members: noBytes };
    const members = this.#committed.members.map((member) => ({
      ...member,
      addresses: this.#addressesOf(member.id),
    }));
    return {
      Addresses: [...this.#ownAddresses],
      Members: encodeMembers({ ...this.#committed, members }),
    };
  }

  /** Takes over what the log of this node says. */
  logHas(newest: Members, committed: Members, commitIndex = committed.index): void {
    this.#logged = newest;
    this.#noteAddresses(newest);
    this.#learn(committed);
    this.#recordsUpTo = commitIndex;
  }

  /**
   * The node `member` has introduced itself in a handshake. Only a member may do so, or a node at an address that
   * this node's operator has named: what it says of others is believed. Returns true if its addresses were unknown.
   * @throws Error if the introduction makes no sense.
   */
  met(member: number, { Addresses, Members: record }: Introduction): boolean {
    const before = this.#addressesOf(member);
    if (record.length > 0) {
      const members = readMembers(record);
      if (members.index > 0) this.onOldCluster();
      if (!this.isAlone || this.hasNoData()) this.#learn(members);
      // A record that comes from a node list does not show that the other node has data.
      else if (members.index > 0 && members.nextId > this.#committed.nextId)
        this.onForgotten(members);
    }
    if (Addresses.length === 0 || this.find(member) === undefined) return false;
    this.#told.set(member, Addresses.slice(0, maxAddresses));
    return Addresses.some((address) => !before.includes(address));
  }

  /**
   * Why the node lists of a new cluster don't fit together, or null. With two lists, a majority of each could elect a
   * leader. Once the log has a record of the members, the lists don't count.
   */
  describeConfigMismatch({ Members: record }: Introduction): string | null {
    if (record.length === 0 || this.isAlone || this.#committed.index > 0) return null;
    const theirs = readMembers(record);
    const [client, server] = [theirs, this.#committed].map(({ members }) =>
      members.map(({ id }) => id).join(", "),
    );
    if (theirs.index > 0 || client === server) return null;
    return `the node lists differ: the client's has nodes ${client}, the server's ${server}`;
  }

  /** Where `member` says that it can be reached; undefined if it has told nothing. */
  toldBy(member: number): readonly string[] | undefined {
    const told = member === this.#me ? this.#ownAddresses : this.#told.get(member);
    return told?.length === 0 ? undefined : told;
  }

  find(id: number): Member | undefined {
    const { members } = this.#logged.index > this.#committed.index ? this.#logged : this.#committed;
    const isThis = (member: Member): boolean => member.id === id;
    return members.find(isThis) ?? this.#committed.members.find(isThis);
  }

  /** Whether this node's cluster has never had another one. */
  get isAlone(): boolean {
    return Math.max(this.#logged.nextId, this.#committed.nextId) === 1;
  }

  /** Whether this node also listens to members that it does not know. */
  get maybeForgotMembers(): boolean {
    return this.isAlone || this.hasNoData();
  }

  wasRemoved(id: number): boolean {
    return id >= 0 && id < this.#committed.nextId && this.find(id) === undefined;
  }

  /**
   * Whether this node was removed. If the cluster was restored from a backup, it may have given the node's id to another
   * one, which has another data directory.
   */
  get isRemoved(): boolean {
    const [before, now] = [this.#first, this.#committed].map(
      ({ members }) => members.find(({ id }) => id === this.#me)?.storageId,
    );
    const isReplaced = before !== undefined && now !== undefined && now !== before;
    return isReplaced || this.wasRemoved(this.#me);
  }

  /** The id that the certificate of `member` must name. Undefined: no certificate is right. */
  certificateIdOf(member: number): string | undefined {
    const found = this.find(member);
    if (found === undefined) return undefined;
    return (
      found.certificateId ?? this.#first.members.find(({ id }) => id === member)?.certificateId
    );
  }

  /** Where to look for `member`, the most likely place first. */
  addressesOf(member: number): readonly ServerAddress[] {
    return this.#addressesOf(member).flatMap((text) => parseAddress(text) ?? []);
  }

  #addressesOf(member: number): readonly string[] {
    return merged(this.toldBy(member), this.#recorded.get(member));
  }

  #learn(members: Members): void {
    this.#noteAddresses(members);
    if (members.index <= Math.max(this.#committed.index, this.#recordsUpTo)) return;
    const { isRemoved } = this;
    this.#committed = members;
    for (const known of [this.#told, this.#recorded])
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

/** @throws Error unless another node has sent a record that makes sense. */
function readMembers(bytes: Uint8Array): Members {
  const record = decodeMembers(bytes) as Members | null;
  const isRecord =
    record !== null &&
    isCount(record.index) &&
    isCount(record.nextId) &&
    isListOf(record.oldVoters, isCount) &&
    isListOf(record.members, (member) => isCount(member?.id) && isListOf(member.addresses, isText));
  if (isRecord) return record;
  throw new Error("the record of the members makes no sense");
}

function isListOf<T>(list: readonly T[] | undefined, isItem: (item: T) => boolean): boolean {
  return Array.isArray(list) && list.every(isItem);
}

function isText(value: unknown): boolean {
  return typeof value === "string";
}
