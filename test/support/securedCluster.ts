import { randomBytes } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Authority } from "../../cli/cert/authority.js";
import { writeIdentity } from "../../cli/cert/identityFolder.js";
import { Clerk, type ClerkSettings } from "../../clerk/index.js";
import { MprpcConfig } from "../../config/index.js";
import { KvNode, knownVersion } from "../../kvserver/process/node.js";
import { placeIn } from "../../kvserver/process/place.js";
import { readSettings } from "../../kvserver/settings.js";
import { freePorts } from "./freePorts.js";
import { silentLogger } from "../../lib/logger.js";
import { Access_Stub, type mprpc } from "../../proto/index.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { NodeHandshake } from "../../raft/transport/nodeHandshake.js";
import type { ChannelCredentials } from "../../rpc/api/authentication.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { MprpcChannel, type MprpcChannelOptions } from "../../rpc/mprpcChannel.js";
import { clientTlsOf } from "../../rpc/tls/tlsFolder.js";
import { eventually, patienceMs } from "./eventually.js";

export type Change = mprpc.access.v1.ChangeRequest.$Properties;

/** The node does not lead, or the version of the cluster is still too low for users. */
const soon: ReadonlySet<RpcStatus> = new Set([
  RpcStatus.UNAVAILABLE,
  RpcStatus.FAILED_PRECONDITION,
]);

/**
 * Real nodes with certificates and users, in this process. The test has every secret of the cluster, and decides
 * which of them an attacker has.
 */
export class SecuredCluster {
  readonly folder: string;
  readonly authority: Authority;
  readonly nodeList: MprpcConfig;
  readonly key: ClusterKey;
  readonly nodes: KvNode[] = [];
  readonly #ends: (() => unknown)[] = [];

  private constructor(
    folder: string,
    authority: Authority,
    nodeList: MprpcConfig,
    key: ClusterKey,
  ) {
    this.folder = folder;
    this.authority = authority;
    this.nodeList = nodeList;
    this.key = key;
  }

  /**
   * With the administrator root, who has a certificate. The folder `stranger` has only `ca.crt`, so that its owner can
   * connect and is nobody.
   * @param settings lines for the node list, such as "adminPort=0\n".
   */
  static async start(size: number, settings = ""): Promise<SecuredCluster> {
    const folder = await mkdtemp(join(tmpdir(), "mprpc-secured-"));
    const lines = (await freePorts(size)).map((port, id) => {
      const nodeId = randomBytes(16).toString("hex");
      return `node${id}ip=127.0.0.1\nnode${id}port=${port}\nnode${id}id=${nodeId}\n`;
    });
    const more = "segmentBytes=1048576\ndiskReserveBytes=0\n";
    const nodeList = MprpcConfig.parse(lines.join("") + more + settings, "nodes.conf");
    const authority = await Authority.create();
    const key = await ClusterKey.loadOrCreate(join(folder, "cluster.key"));
    const cluster = new SecuredCluster(folder, authority, nodeList, key);
    for (const { id, nodeId, host } of nodeList.nodes)
      await writeIdentity(
        cluster.certs(`node${id}`),
        authority.ca,
        await authority.issueNode(nodeId!, { host }),
      );
    await cluster.addCertificate("root");
    await writeIdentity(cluster.certs("stranger"), authority.ca);
    await Promise.all(nodeList.nodes.map(({ id }) => cluster.#start(id)));
    await cluster.change({ set_user: { name: "root", admin: true } });
    return cluster;
  }

  /** The position of the node that leads. */
  leader(): Promise<number> {
    return eventually("a leader", async () => {
      const id = this.nodes.findIndex(({ raft }) => raft.status().role === "leader");
      return id < 0 ? undefined : id;
    });
  }

  /** Makes another node lead. */
  async handOver(): Promise<void> {
    const from = await this.leader();
    const { raft } = this.nodes[(from + 1) % this.nodes.length]!;
    const { term } = this.nodes[from]!.raft.status();
    raft.timeoutNow({ type: "TimeoutNow", term, from }, () => {});
    await eventually("a new term", async () => (raft.status().term > term ? true : undefined));
  }

  /** The certificate of the node `member` must name `certificateId` from now on. */
  async replaceCertificate(member: number, certificateId: string): Promise<void> {
    await eventually("the leader takes the change", async () => {
      const { raft } = this.nodes[await this.leader()]!;
      const members = raft.members.members.map((each) =>
        each.id === member ? { ...each, certificateId } : each,
      );
      return typeof raft.changeMembers({ ...raft.members, members }) === "number" || undefined;
    });
  }

  /** The folder of an identity. */
  certs(name: string): string {
    return join(this.folder, "certs", name);
  }

  /** @param authority another one makes a certificate that no node trusts. */
  async addCertificate(user: string, authority = this.authority): Promise<void> {
    const issued = await authority.issueClient(user);
    await writeIdentity(this.certs(user), this.authority.ca, issued);
  }

  /** Makes a role and a user with the same name, and a certificate for the user. */
  async addUser(name: string, grants: mprpc.access.v1.Grant.$Properties[]): Promise<void> {
    await this.addCertificate(name);
    await this.change({ set_role: { name, grants }, set_user: { name, roles: [name] } });
  }

  /** Changes users and roles as root. */
  async change(change: Change): Promise<void> {
    await eventually("a leader takes the change", async () => {
      for (const { id } of this.nodeList.nodes)
        try {
          await new Access_Stub(this.channel(id, { certs: "root" })).Change(change);
          return true;
        } catch (error) {
          if (!(error instanceof RpcError) || !soon.has(error.status)) throw error;
        }
      return undefined;
    });
  }

  clerk(certs: string, settings: ClerkSettings = {}): Clerk {
    const clerk = new Clerk(this.nodeList.nodes, { tls: this.certs(certs), ...settings });
    this.#ends.push(() => clerk.close());
    return clerk;
  }

  /** A connection to one node. `certs`: whose certificate the client has; without it there is no TLS. */
  channel(
    node: number,
    {
      certs,
      ...options
    }: Partial<MprpcChannelOptions> & { readonly certs?: string | undefined } = {},
  ): MprpcChannel {
    const { host, port } = this.nodeList.nodes[node]!;
    const tls = certs === undefined ? {} : { tls: clientTlsOf(this.certs(certs)) };
    const patient = { connectTimeoutMs: patienceMs };
    const channel = new MprpcChannel({ host, port, ...tls, ...patient, ...options });
    this.#ends.push(() => channel.close());
    return channel;
  }

  /** What node `me` proves to node `to`, with the cluster key. */
  nodeCredentials(me: number, to: number): ChannelCredentials {
    const handshake = new NodeHandshake({
      key: this.key,
      me,
      nodeId: randomBytes(16),
      version: "attack",
      raft: {
        clusterVersion: knownVersion,
        knownVersion,
        memberKnows: () => {},
        nodeConnected: () => {},
      },
    });
    return handshake.credentialsFor(to);
  }

  async stop(): Promise<void> {
    for (const end of this.#ends) await end();
    await Promise.all(this.nodes.map((node) => node.raft.stop()));
    await Promise.all(this.nodes.map((node) => node.stop()));
    await rm(this.folder, { recursive: true, force: true });
  }

  async #start(id: number): Promise<void> {
    const { nodeList, key } = this;
    this.nodes[id] = await KvNode.start({
      place: placeIn(nodeList, id),
      dataDir: join(this.folder, "data"),
      newNode: "newCluster",
      clusterKey: key,
      certs: this.certs(`node${id}`),
      settings: readSettings(nodeList),
      log: silentLogger,
      version: "test",
    });
  }
}
