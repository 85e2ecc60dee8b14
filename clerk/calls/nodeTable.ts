import { formatAddress, parseAddress } from "../../lib/address.js";
import { KnownCluster } from "./knownCluster.js";
import type { ClusterMember, MemberList } from "./memberList.js";
import type { ServerNode } from "./serverNode.js";

/** Maximum number of previous addresses retained per member. */
const maxLearned = 8;
/** Placeholder ID for a node that is not a member. */
const noMember = -1;

/** A node's network address. */
export interface ClerkNode {
  /** A host name or an IP address. */
  readonly host: string;
  /** The node's RPC port, from 1 to 65535. */
  readonly port: number;
}

/** Creates the stub for one node. `addresses` is called before each connection attempt. */
type Connect = (addresses: () => readonly ClerkNode[], node: KnownNode) => ServerNode;

/** Decides whether the Clerk may connect to a discovered address, or to that of a removed member. */
type AddressFilter = (address: ClerkNode, isRemoved: boolean) => boolean;

/** The Clerk's state for one cluster node. */
export class KnownNode {
  /** Member ID. Until the member list is known, the node's index in the configured addresses. */
  id: number;
  addresses: readonly ClerkNode[];
  readonly stub: ServerNode;
  /** Total size of the in-flight requests to this node. */
  bytesOut = 0;
  /** Latency of the last write (or its timeout), in ms; 0 unless writes are slow. */
  slowWriteMs = 0;

  constructor(id: number, addresses: readonly ClerkNode[], connect: Connect) {
    this.id = id;
    this.addresses = addresses;
    this.stub = connect(() => this.addresses, this);
  }
}

/**
 * The nodes that the Clerk calls: initially the configured addresses, then the cluster's members with all their
 * addresses once the member list is known.
 *
 * The Clerk may reach a node at a different address than the cluster advertises, for example behind NAT. Each
 * ListMembers response identifies the member behind the address that was called. Until then, a configured address is
 * assumed to belong to the member whose ID equals its index.
 */
export class NodeTable {
  readonly cluster: KnownCluster;
  readonly #connect: Connect;
  readonly #accepts: AddressFilter;
  readonly #configured: readonly ClerkNode[];
  /** Maps each configured address to the ID of the member that responded there. */
  readonly #memberIdByAddress = new Map<string, number>();
  /** Addresses of removed members that no current member has taken over. */
  readonly #removed = new Set<string>();
  #all: readonly KnownNode[];
  #seeds: readonly KnownNode[] = [];
  /** The member list in use; null until one has been received. */
  #list: MemberList | null = null;

  constructor(
    configured: readonly ClerkNode[],
    connect: Connect,
    accepts: AddressFilter = () => true,
    cluster = new KnownCluster(),
  ) {
    this.cluster = cluster;
    this.#configured = configured;
    this.#connect = connect;
    this.#accepts = accepts;
    this.#all = configured.map((address, position) => new KnownNode(position, [address], connect));
  }

  /** Never empty. */
  get all(): readonly KnownNode[] {
    return this.#all;
  }

  /**
   * Configured addresses that belong to no member. They receive no regular calls, but serve as a fallback for member
   * discovery.
   */
  get seeds(): readonly KnownNode[] {
    return this.#seeds;
  }

  /** Log index of the current member list; 0 for the initial members from the config file. */
  get index(): number {
    return this.#list?.index ?? 0;
  }

  find(id: number): KnownNode | undefined {
    return this.#all.find((node) => node.id === id);
  }

  /** Returns the next node in round-robin order, or the first node if `node` has been removed. */
  after(node: KnownNode): KnownNode {
    return this.#all[(this.#all.indexOf(node) + 1) % this.#all.length]!;
  }

  /**
   * Applies a member list that `from` sent and `cluster` accepted. Returns the obsolete nodes: the caller must move their
   * calls to other nodes and close their stubs.
   */
  update(from: KnownNode, list: MemberList): Iterable<KnownNode> {
    const { reportedBy, index, members, clusterId } = list;
    // Log indexes and member IDs start over in a restored cluster.
    if (this.#list?.clusterId !== undefined && this.#list.clusterId !== clusterId) {
      this.#list = null;
      this.#memberIdByAddress.clear();
      this.#removed.clear();
    }
    if (index < this.index) return [];
    this.#recordRemovals(members);
    const at = from.stub.address;
    if (this.#configured.some((address) => formatNode(address) === at))
      this.#memberIdByAddress.set(at, reportedBy);
    const owners = this.#mapConfiguredAddresses(members);
    const named = members
      .map(({ id, addresses }) => {
        // Keep previously learned addresses: a freshly started node may not know yet that a peer has moved.
        const before = index === this.#list?.index ? this.#learned(id) : [];
        const all = new Set([...addresses, ...before]);
        return { id, addresses: this.#getAddresses(id, Array.from(all), owners) };
      })
      .filter(({ addresses }) => addresses.length > 0);
    if (named.length === 0) return [];
    const free = new Set([...this.#all, ...this.#seeds, from]);
    for (const node of free) node.id = owners.get(node.stub.address) ?? node.id;
    from.id = reportedBy;
    this.#all = named.map(({ id, addresses }) => this.#take(free, id, addresses));
    this.#list = list;
    this.#seeds = this.#configured
      .filter((address) => owners.get(formatNode(address)) === noMember)
      .map((address) => this.#seedAt(address));
    for (const seed of this.#seeds) free.delete(seed);
    return free;
  }

  close(): void {
    for (const { stub } of [...this.#all, ...this.#seeds]) stub.close();
  }

  #recordRemovals(members: readonly ClusterMember[]): void {
    for (const { id } of this.#list?.members ?? []) {
      if (members.some((member) => member.id === id)) continue;
      for (const address of this.find(id)?.addresses ?? []) this.#removed.add(formatNode(address));
    }
    for (const address of members.flatMap(({ addresses }) => addresses))
      this.#removed.delete(address);
  }

  /** Removes and returns the node with this ID from `free`, preferring a connected one, or creates a new node. */
  #take(free: Set<KnownNode>, id: number, addresses: readonly ClerkNode[]): KnownNode {
    const known = Array.from(free).filter((each) => each.id === id);
    const node = known.find(({ stub }) => stub.protocolVersion !== 0) ?? known[0];
    if (node === undefined) return new KnownNode(id, addresses, this.#connect);
    free.delete(node);
    node.addresses = addresses;
    return node;
  }

  /** Returns the seed node for `address`. Former members get a new stub, because theirs has been closed. */
  #seedAt(address: ClerkNode): KnownNode {
    const known = this.#seeds.find(({ addresses }) => addresses[0] === address);
    return known ?? new KnownNode(noMember, [address], this.#connect);
  }

  /** Maps each configured address that may still be used to its member's ID, or to `noMember`. */
  #mapConfiguredAddresses(members: readonly ClusterMember[]): ReadonlyMap<string, number> {
    const owners = new Map<string, number>();
    const usable = this.#configured.filter(
      (address) => !this.#removed.has(formatNode(address)) || this.#accepts(address, true),
    );
    for (const address of usable.map(formatNode)) {
      const responder = members.find(({ id }) => id === this.#memberIdByAddress.get(address));
      const owner = responder ?? members.find(({ addresses }) => addresses.includes(address));
      owners.set(address, owner?.id ?? noMember);
    }
    for (const [position, address] of this.#configured.map(formatNode).entries()) {
      const isKnown = this.#memberIdByAddress.has(address) || this.#removed.has(address);
      const isOpen = owners.get(address) === noMember && !isKnown;
      const isFree = !Array.from(owners.values()).includes(position);
      if (isOpen && isFree && members.some(({ id }) => id === position))
        owners.set(address, position);
    }
    return owners;
  }

  /** Returns a member's discovered addresses, newest first. */
  #learned(id: number): readonly string[] {
    const addresses = this.find(id)?.addresses ?? [];
    return addresses
      .filter((address) => !this.#configured.includes(address))
      .map(formatNode)
      .slice(0, maxLearned);
  }

  /** Lists a member's configured addresses first, because they are the most likely to work. */
  #getAddresses(
    id: number,
    listed: readonly string[],
    owners: ReadonlyMap<string, number>,
  ): readonly ClerkNode[] {
    const configured = this.#configured.filter((address) => owners.get(formatNode(address)) === id);
    const others = listed
      .filter((address) => !owners.has(address))
      .map(parseAddress)
      .filter((address) => address !== null && this.#accepts(address, false));
    return [...configured, ...(others as ClerkNode[])];
  }
}

function formatNode({ host, port }: ClerkNode): string {
  return formatAddress(host, port);
}
