import { formatAddress, parseAddress } from "../../lib/address.js";
import type { Member, Members } from "./members.js";
import type { ServerNode } from "./serverNode.js";

/** How many earlier addresses of a member are kept. */
const maxLearned = 8;
/** The id of a node that is no member. */
const noMember = -1;

/** Where a node can be reached. */
export interface ClerkNode {
  readonly host: string;
  readonly port: number;
}

/** Makes the stub of one node. `addresses` is asked again before each attempt to connect. */
type Connect = (addresses: () => readonly ClerkNode[]) => ServerNode;

/** A node of the cluster, with what the Clerk keeps about it. */
export class KnownNode {
  /** Until the cluster has named its members, this is the node's position in the given list. */
  id: number;
  addresses: readonly ClerkNode[];
  readonly stub: ServerNode;
  /** The size of all requests that the node has not answered. */
  bytesOut = 0;
  /** How long the last write waited here for its response or its timeout, in ms; 0 while writes are fast. */
  slowWriteMs = 0;

  constructor(id: number, addresses: readonly ClerkNode[], connect: Connect) {
    this.id = id;
    this.addresses = addresses;
    this.stub = connect(() => this.addresses);
  }
}

/**
 * The nodes that the Clerk calls. At first they are those that it was given. As soon as the cluster has named
 * its members, they are these, with all their addresses.
 *
 * The Clerk may know a node by another address than the cluster does, for example behind a NAT. Each answer
 * to ListMembers says which member the address belongs to. A given address of which nobody has said this yet
 * is taken for an address of the member whose id is its position in the given list.
 */
export class NodeTable {
  readonly #connect: Connect;
  readonly #accepts: (address: ClerkNode) => boolean;
  readonly #given: readonly ClerkNode[];
  /** The ids of the members that have answered at given addresses. */
  readonly #answeredAt = new Map<string, number>();
  #all: readonly KnownNode[];
  #seeds: readonly KnownNode[] = [];
  #index = 0;

  /** @param accepts whether the Clerk may connect to an address that it learns from the cluster. */
  constructor(
    given: readonly ClerkNode[],
    connect: Connect,
    accepts: (address: ClerkNode) => boolean = () => true,
  ) {
    this.#given = given;
    this.#connect = connect;
    this.#accepts = accepts;
    this.#all = given.map((address, position) => new KnownNode(position, [address], connect));
  }

  /** Never empty. */
  get all(): readonly KnownNode[] {
    return this.#all;
  }

  /**
   * Given addresses that belong to no member. They get no calls, but are asked for the members when no member
   * answers any more.
   */
  get seeds(): readonly KnownNode[] {
    return this.#seeds;
  }

  /** The index of the log entry with these members; 0 while they are those of the cluster's node list. */
  get index(): number {
    return this.#index;
  }

  find(id: number): KnownNode | undefined {
    return this.#all.find((node) => node.id === id);
  }

  /** The next node in turn; the first one after a node that has left. */
  after(node: KnownNode): KnownNode {
    return this.#all[(this.#all.indexOf(node) + 1) % this.#all.length]!;
  }

  /**
   * `from` has named the members. Returns the nodes that the Clerk no longer needs: their calls must move to
   * other nodes, and their stubs must be closed.
   */
  update(from: KnownNode, { answeredBy, leader, index, members }: Members): Iterable<KnownNode> {
    // Only the leader may name an older record: a new cluster may have been started at the same addresses.
    if (index < this.#index && leader !== answeredBy) return [];
    const at = from.stub.address;
    if (this.#given.some((address) => textOf(address) === at)) this.#answeredAt.set(at, answeredBy);
    const owners = this.#ownersOfGiven(members);
    const named = members
      .map(({ id, addresses }) => {
        // A node that has just started may not have heard yet that another one has moved.
        const before = index === this.#index ? this.#learned(id) : [];
        const all = new Set([...addresses, ...before]);
        return { id, addresses: this.#addressesOf(id, Array.from(all), owners) };
      })
      .filter(({ addresses }) => addresses.length > 0);
    if (named.length === 0) return [];
    const free = new Set([...this.#all, ...this.#seeds, from]);
    for (const node of free) node.id = owners.get(node.stub.address) ?? node.id;
    from.id = answeredBy;
    this.#all = named.map(({ id, addresses }) => this.#take(free, id, addresses));
    this.#index = index;
    this.#seeds = this.#given
      .filter((address) => owners.get(textOf(address)) === noMember)
      .map((address) => this.#seedAt(address));
    for (const seed of this.#seeds) free.delete(seed);
    return free;
  }

  close(): void {
    for (const { stub } of [...this.#all, ...this.#seeds]) stub.close();
  }

  /** Takes the node with this id out of `free`, if possible a connected one, or makes a new one. */
  #take(free: Set<KnownNode>, id: number, addresses: readonly ClerkNode[]): KnownNode {
    const known = Array.from(free).filter((each) => each.id === id);
    const node = known.find(({ stub }) => stub.revision !== 0) ?? known[0];
    if (node === undefined) return new KnownNode(id, addresses, this.#connect);
    free.delete(node);
    node.addresses = addresses;
    return node;
  }

  /** A node that was a member gets a new stub, because its old one is closed. */
  #seedAt(address: ClerkNode): KnownNode {
    const known = this.#seeds.find(({ addresses }) => addresses[0] === address);
    return known ?? new KnownNode(noMember, [address], this.#connect);
  }

  /** For each given address the id of its member, or `noMember`. */
  #ownersOfGiven(members: readonly Member[]): ReadonlyMap<string, number> {
    const owners = new Map<string, number>();
    for (const address of this.#given.map(textOf)) {
      const answered = members.find(({ id }) => id === this.#answeredAt.get(address));
      const owner = answered ?? members.find(({ addresses }) => addresses.includes(address));
      owners.set(address, owner?.id ?? noMember);
    }
    for (const [position, address] of this.#given.map(textOf).entries()) {
      const isOpen = owners.get(address) === noMember && !this.#answeredAt.has(address);
      const isFree = !Array.from(owners.values()).includes(position);
      if (isOpen && isFree && members.some(({ id }) => id === position))
        owners.set(address, position);
    }
    return owners;
  }

  /** The addresses of a member that the cluster has named, the newest first. */
  #learned(id: number): readonly string[] {
    const addresses = this.find(id)?.addresses ?? [];
    return addresses
      .filter((address) => !this.#given.includes(address))
      .map(textOf)
      .slice(0, maxLearned);
  }

  /** The given addresses of the member come first, because they have probably worked before. */
  #addressesOf(
    id: number,
    listed: readonly string[],
    owners: ReadonlyMap<string, number>,
  ): readonly ClerkNode[] {
    const given = this.#given.filter((address) => owners.get(textOf(address)) === id);
    const others = listed
      .filter((address) => !owners.has(address))
      .map(parseAddress)
      .filter((address) => address !== null && this.#accepts(address));
    return [...given, ...(others as ClerkNode[])];
  }
}

function textOf({ host, port }: ClerkNode): string {
  return formatAddress(host, port);
}
