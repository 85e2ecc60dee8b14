import type { ClusterMember, MemberList } from "../../clerk/calls/members.js";
import { ClusterMembers } from "../../clerk/members.js";
import { parseAddress } from "../../lib/address.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError, throwEtcdError, unsupported } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { Cluster } from "./gen/services.js";
import { memberIdOf, type Store } from "./store.js";

type Header = { header: etcdserverpb.ResponseHeader.$Properties };

/** Implements etcd's `Cluster` service. */
export class ClusterService extends Cluster {
  readonly #store: Store;
  readonly #members: ClusterMembers;

  constructor(store: Store) {
    super();
    this.#store = store;
    this.#members = new ClusterMembers(store.calls);
  }

  override async MemberList(): Promise<etcdserverpb.MemberListResponse.$Properties> {
    return this.#toResponse(await this.#members.list());
  }

  /** Registers a new member. The node itself then joins with `mprpc server --join`. */
  override async MemberAdd(
    { peerURLs, isLearner }: etcdserverpb.MemberAddRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.MemberAddResponse.$Properties> {
    await this.#store.mustBeAdmin("MemberAdd", controller);
    const addresses = peerURLs.map(addressIn);
    if (addresses.length === 0) throw etcdError("badUrls");
    const added = await this.#change("MemberAdd", controller, () =>
      this.#members.add(addresses, { learner: isLearner }),
    );
    return { ...(await this.MemberList()), member: this.#describe(added) };
  }

  override async MemberRemove(
    { ID }: etcdserverpb.MemberRemoveRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.MemberRemoveResponse.$Properties> {
    await this.#store.mustBeAdmin("MemberRemove", controller);
    const id = await this.#find(ID);
    return this.#toResponse(
      await this.#change("MemberRemove", controller, () => this.#members.remove(id)),
    );
  }

  override async MemberPromote(
    { ID }: etcdserverpb.MemberPromoteRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.MemberPromoteResponse.$Properties> {
    await this.#store.mustBeAdmin("MemberPromote", controller);
    const id = await this.#find(ID);
    return this.#toResponse(
      await this.#change("MemberPromote", controller, () => this.#members.promote(id)),
    );
  }

  override MemberUpdate(): never {
    throw unsupported("MemberUpdate; nodes announce their address changes automatically");
  }

  async #change<T>(
    method: string,
    controller: MprpcController,
    change: () => Promise<T>,
  ): Promise<T> {
    const { access } = this.#store.kvServer;
    const user = access.getUser(controller);
    const changed = await change().catch(throwEtcdError);
    access.changed(user, controller, method);
    return changed;
  }

  async #find(member: bigint): Promise<number> {
    const { members } = await this.#members.list();
    const found = members.find(({ id }) => memberIdOf(id) === member);
    if (found === undefined) throw etcdError("memberNotFound");
    return found.id;
  }

  #toResponse({ members }: MemberList): Header & { members: etcdserverpb.Member.$Properties[] } {
    return {
      header: this.#store.header(0),
      members: members.map((member) => this.#describe(member)),
    };
  }

  #describe({ id, role, addresses, reachable }: ClusterMember): etcdserverpb.Member.$Properties {
    const member = {
      ID: memberIdOf(id),
      peerURLs: addresses.map((address) => `http://${address}`),
      isLearner: role === "learner",
    };
    // As in etcd, omit the client URLs of a member that has not started, so that clients don't connect to it.
    if (role === "learner" && reachable !== true) return member;
    const clientURLs = addresses.map((address) => this.#store.clientUrlOf(address));
    return { ...member, name: `node${id}`, clientURLs };
  }
}

/** @throws RpcError unless the URL has the form `http(s)://host:port`. */
function addressIn(url: string): string {
  const [, address = ""] = /^https?:\/\/([^/]+)$/.exec(url) ?? [];
  if (parseAddress(address) === null) throw etcdError("badUrls");
  return address;
}
