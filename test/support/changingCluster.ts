import { Clerk, type ClerkSettings } from "../../clerk/index.js";
import type { AttemptFailure } from "../../clerk/calls/serverNode.js";
import { raftKVRpcProctoc, type mprpc } from "../../proto/index.js";
import { toStatus, type ServerStatus } from "../../proto/status.js";
import { RpcStatus } from "../../rpc/api/status.js";
import { VirtualEnvironment } from "./virtualClock.js";
import { FakeNode, type FakeRequest } from "./fakeNode.js";

type MemberList = mprpc.cluster.v1.MemberList.$Properties;

/** A fake cluster with changing membership. Node addresses have the form `node:PORT`. */
export class ChangingCluster {
  readonly clock = new VirtualEnvironment();
  readonly nodes = new Map<number, FakeNode>();
  /** The port of each member. */
  #ports: Readonly<Record<number, number>>;
  #leader: number;
  #index = 1;
  #listRequests = 0;
  readonly #down = new Set<number>();
  /** Membership changes requested from the leader, as JSON. */
  readonly changes: string[] = [];
  /** Member fields that the leader reports in addition to the address. */
  details: Readonly<Record<number, mprpc.cluster.v1.Member.$Properties>> = {};
  /** Broken links, as [from, to] member IDs. */
  brokenLinks: readonly (readonly [number, number])[] = [];
  /** The ID assigned to the next added node. */
  nextId = 9;
  /** If set, the leader rejects changes with this error. */
  rejection: AttemptFailure | null = null;

  constructor(ports: Readonly<Record<number, number>>, leader: number) {
    this.#ports = ports;
    this.#leader = leader;
  }

  /** Returns the number of member list requests since the last call. */
  takeListRequestCount(): number {
    const listRequests = this.#listRequests;
    this.#listRequests = 0;
    return listRequests;
  }

  change(ports: Readonly<Record<number, number>>, leader: number): void {
    this.#ports = ports;
    this.#leader = leader;
    this.#index++;
  }

  /** Makes the node at this port unresponsive. It remains a member. */
  cutOff(port: number): void {
    this.#down.add(port);
  }

  /** Creates a Clerk seeded with the nodes at these ports. */
  clerk(ports: readonly number[], settings: ClerkSettings = {}): Clerk {
    return new Clerk(
      ports.map((port) => ({ host: "node", port })),
      { connect: ({ port }) => this.node(port), environment: this.clock, ...settings },
    );
  }

  node(port: number): FakeNode {
    const known = this.nodes.get(port);
    if (known !== undefined) return known;
    const node = new FakeNode(this.clock, `node:${port}`);
    node.onRequest = (request) => this.#respond(port, request);
    node.call = ({ name }, request, _timeoutMs, done) => {
      this.clock.setTimer(0, () => {
        const respond = this.#serve(port, name, request);
        if ("status" in respond) return done(null, respond);
        node.protocolVersion = node.speaks;
        return done(respond as never, null);
      });
      return { sent: true, startCancel: () => {} };
    };
    node.status = (_timeoutMs, done) => {
      const id = this.#idAt(port);
      this.clock.setTimer(0, () =>
        id === undefined
          ? done(null, unavailable("connection refused", false))
          : done(this.#getStatus(id), null),
      );
      return { sent: true, startCancel: () => {} };
    };
    this.nodes.set(port, node);
    return node;
  }

  #idAt(port: number): number | undefined {
    if (this.#down.has(port)) return undefined;
    const found = Object.entries(this.#ports).find(([, at]) => at === port);
    return found === undefined ? undefined : Number(found[0]);
  }

  #respond(port: number, request: FakeRequest): void {
    const id = this.#idAt(port);
    if (id === undefined) request.fail(RpcStatus.UNAVAILABLE, "connection refused", false);
    else if (id !== this.#leader) request.reply("ErrWrongLeader", this.#leader + 1);
    else request.reply("OK", 0, `from ${id}`);
  }

  /** Handles a call to the `Cluster` service. */
  #serve(port: number, method: string, request: unknown): AttemptFailure | object {
    const id = this.#idAt(port);
    if (id === undefined) return unavailable("connection refused", false);
    if (method === "ListMembers") {
      this.#listRequests++;
      return this.#createMemberList(id);
    }
    if (id !== this.#leader) return unavailable("this node is not the leader", true);
    if (this.rejection !== null) return this.rejection;
    this.changes.push(`${method} ${JSON.stringify(request)}`);
    return method === "AddMember"
      ? { id: this.nextId, members: this.#createMemberList(id) }
      : this.#createMemberList(id);
  }

  #getStatus(id: number): ServerStatus {
    const Links = Object.entries(this.#ports).map(([member, port]) => {
      const NodeId = Number(member);
      const isCut = this.brokenLinks.some(([from, to]) => from === id && to === NodeId);
      return { NodeId, Problem: isCut || this.#down.has(port) ? "timed out" : "" };
    });
    return toStatus(raftKVRpcProctoc.StatusReply.fromObject({ NodeId: id, Links }));
  }

  #createMemberList(id: number): MemberList {
    const members = Object.entries(this.#ports).map(([member, port]) => ({
      id: Number(member),
      addresses: [`node:${port}`],
      reachable: this.#idAt(port) !== undefined,
      ...this.details[Number(member)],
    }));
    return {
      reported_by: id,
      leader: this.#leader + 1,
      index: this.#index,
      members,
      old_voters: [],
    };
  }
}

function unavailable(text: string, sent: boolean): AttemptFailure {
  return { status: RpcStatus.UNAVAILABLE, text, sent };
}
