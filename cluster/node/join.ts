/** Options for joining a running cluster: `mprpc-raft server --join`. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { networkInterfaces } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import {
  wildcardHosts,
  formatAddress,
  parseAddress,
  isLoopback,
  isLoopbackHost,
} from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { getErrorMessage } from "../../lib/errors.js";
import type { Logger } from "../../lib/logger.js";
import { Cluster_Stub, mprpc } from "../../proto/index.js";
import { decodeMembers, firstMembers, type Members } from "../../raft/core/index.js";
import { nodeFs } from "../../lib/nodeFs.js";
import { getMemberFilePath, writeMemberFile } from "../identity/memberFile.js";
import { MemberKey } from "../../raft/handshake/memberKey.js";
import { ThrottledLog } from "../../rpc/throttledLog.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import { describeRevocation, type Peer } from "../../raft/handshake/peerDirectory.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { ServerAddress } from "../../rpc/index.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { defaultNodePort } from "../options.js";
import type { NodeSettings } from "../settings.js";
import type { Application } from "./application.js";
import { knownVersion } from "./peerMode.js";
import { readJoined, writeJoined, type JoinState } from "../identity/joinedFile.js";
import type { NodeBootstrap } from "./nodeBootstrap.js";
import { NodeSecurity } from "./nodeSecurity.js";
import { checkCanServe } from "./preflight.js";
import { assertNotInUse, readMemberState } from "../identity/quarantine.js";
import { resolveAddress, resolveHost } from "../../lib/resolver.js";

export interface JoinOptions {
  /** Addresses of one or more existing members. */
  readonly seeds: readonly ServerAddress[];
  /**
   * Listen address. Default: the local address that routes to the seeds, with the previous port or `defaultNodePort`.
   */
  readonly listen: ServerAddress | undefined;
  /** Addresses advertised to other nodes, as `host:port`. If empty, the listen address is used. */
  readonly advertise: readonly string[];
  readonly staysLearner: boolean;
  /** The ID of the member that the new node replaces. */
  readonly replaces: number | undefined;
}

export interface JoinContext {
  readonly application: Pick<Application, "name" | "extraPort">;
  readonly dataDir: string;
  /** The directory with this node's certificate. */
  readonly certs: string | undefined;
  /** See `NodeConfig.secret`. */
  readonly secret?: string | readonly string[] | undefined;
  readonly settings: NodeSettings;
  readonly version: string;
  readonly log: Logger;
}

const retryMs = 500;
const maxConnectMs = 2_000;
const maxAddMs = 15_000;

/** Status codes that are retried; all others are fatal. */
const retryableStatuses: ReadonlySet<RpcStatus> = new Set([
  RpcStatus.UNAVAILABLE,
  RpcStatus.DEADLINE_EXCEEDED,
  RpcStatus.CANCELLED,
]);

/**
 * Adds this node to the cluster, unless it has already joined.
 * @throws RpcError if the cluster rejects the node. ConfigError, before any change is made, if a preflight check fails
 *   or `joined.json` can't be read.
 */
export async function joinCluster(
  options: JoinOptions,
  context: JoinContext,
): Promise<{ bootstrap: NodeBootstrap; isNew: boolean }> {
  const { dataDir } = context;
  const before = await readJoined(dataDir);
  const getDirectory = (id: number): string => path.join(dataDir, `node${id}`);
  let id = before?.id;
  // Check the directory lock first, so that an already running node is not reported as a port conflict.
  if (id !== undefined) await assertNotInUse(getDirectory(id));
  // A corrupt member file is reported when the node starts, unless the node is being rebuilt.
  const stored =
    id === undefined ? null : await readMemberState(getDirectory(id)).catch(() => null);
  const own = await ownAddress(options, before, stored?.members);
  const site = { ...own.listen, source: { name: "--listen", line: 0 }, nodes: [] };
  const { port } = site;
  const address = await checkCanServe({ ...context, bootstrap: site }, port, context.application);
  const isNew = id === undefined;
  if (id === undefined) {
    await checkReachable(address, options);
    const key = before?.key === undefined ? MemberKey.generate() : MemberKey.import(before.key);
    await nodeFs.makeDirectory(dataDir);
    await writeJoined(dataDir, { port, key: key.export() });
    const security = new NodeSecurity({ ...context, bootstrap: site });
    const added = await addToCluster(options, key, own.addresses, security, context);
    id = added.id;
    // The directory marks the node as joined. If it is deleted, the node joins as a new member.
    await nodeFs.makeDirectory(getDirectory(id));
    await writeMemberFile(nodeFs, getMemberFilePath(getDirectory(id)), {
      key,
      members: added.members,
    });
  }
  await writeJoined(dataDir, { port, id });
  const { seeds } = options;
  const bootstrap = { id, ...site, addresses: own.addresses, members: firstMembers([]), seeds };
  return { bootstrap, isNew };
}

interface OwnAddress {
  readonly listen: ServerAddress;
  readonly addresses: readonly string[];
}

/** Determines the listen and advertised addresses. The host may change between starts; a member keeps its port. */
async function ownAddress(
  { seeds, listen, advertise }: JoinOptions,
  before: JoinState | null,
  known: Members | null | undefined,
): Promise<OwnAddress> {
  const isKnown = listen !== undefined && !wildcardHosts.includes(listen.host);
  // Also try the known members, because the seeds may have been replaced and may no longer resolve.
  const members = known?.members.flatMap(({ addresses }) => addresses) ?? [];
  const others = [...seeds, ...members.flatMap((address) => parseAddress(address) ?? [])];
  const host = isKnown ? listen.host : await findLocalAddress(others);
  const port = listen?.port ?? ((before?.id !== undefined && before.port) || defaultNodePort);
  const addresses = advertise.length > 0 ? advertise : [formatAddress(host, port)];
  return { listen: listen ?? { host, port }, addresses };
}

/**
 * Rejects a loopback-only address if the cluster runs on other machines, which could never reach this node.
 * @param address the IP address on which the node will listen.
 */
async function checkReachable(address: string, { seeds, advertise }: JoinOptions): Promise<void> {
  const isAdvertised = advertise.length > 0;
  const isLocalOnly = isAdvertised
    ? advertise.every((text) => isLoopbackHost(parseAddress(text)!.host))
    : isLoopback(address);
  if (!isLocalOnly) return;
  const interfaces = Object.values(networkInterfaces()).flatMap((list) => list ?? []);
  for (const { host } of seeds) {
    const seed = await resolveAddress(host).catch(() => undefined);
    if (seed === undefined || isLoopback(seed)) continue;
    if (interfaces.some((own) => own.address === seed)) continue;
    const loopback = isAdvertised ? advertise.join(",") : address;
    const problem = `${loopback} is a loopback address, which the member on ${host} can't reach: use this machine's network address`;
    throw new ConfigError(isAdvertised ? "--advertise" : "--listen", 0, problem);
  }
}

/**
 * Finds the local address that routes to the other nodes. They need not be running, because connecting a UDP socket
 * sends no packets.
 */
async function findLocalAddress(others: readonly ServerAddress[]): Promise<string> {
  let problem: unknown;
  for (const { host, port } of others) {
    try {
      const { address, family } = (await resolveHost(host))[0]!;
      const socket = createSocket(family === 6 ? "udp6" : "udp4");
      try {
        socket.connect(port, address);
        await once(socket, "connect");
        return socket.address().address;
      } finally {
        socket.close();
      }
    } catch (error) {
      problem = error;
    }
  }
  const text = `can't determine this machine's network address: ${getErrorMessage(problem)}; specify it with --listen`;
  throw new ConfigError("--join", 0, text);
}

/**
 * Rejects existing data under any ID that the cluster may assign to this node, which would adopt the data as its own.
 * The directories of other members are allowed, because nodes on one machine may share `dataDir`.
 */
async function checkNoLeftoverData(
  dataDir: string,
  addresses: readonly string[],
  stub: Cluster_Stub,
): Promise<void> {
  const names = (await readdir(dataDir)).filter(
    (name) => /^node\d+$/.test(name) && existsSync(path.join(dataDir, name, "identity")),
  );
  if (names.length === 0) return;
  const { members } = await stub.ListMembers({}, { timeoutMs: maxConnectMs });
  const lastId = Math.max(...members.map(({ id }) => id));
  // A learner that was registered in advance with this node's address passes on its ID.
  const registered = members.find(
    (member) =>
      member.role === mprpc.cluster.v1.Member.Role.LEARNER &&
      member.addresses.some((at) => addresses.includes(at)),
  );
  for (const name of names) {
    const id = Number(name.slice("node".length));
    if (id <= lastId && id !== registered?.id) continue;
    const problem = `${path.join(dataDir, name)} contains data of an earlier node: move it away, or use another directory`;
    throw new ConfigError("--data-dir", 0, problem);
  }
}

function skip(reason: string): never {
  throw new RpcError(RpcStatus.UNAVAILABLE, reason);
}

/** Sends AddMember to the seeds, and to the members that they list, until the leader accepts it. */
async function addToCluster(
  { seeds, staysLearner, replaces }: JoinOptions,
  memberKey: MemberKey,
  addresses: readonly string[],
  { clientTls: tls, readRevocationList, isProtected }: NodeSecurity,
  { dataDir, application, settings, version, log }: JoinContext,
): Promise<{ id: number; members: Members }> {
  const warnings = new ThrottledLog((fields, text) => log.warn(fields, text));
  // A seed that fails these checks is skipped, because it may be a stale address.
  const onPeer = ({ clusterId, certificateId = "" }: Peer): void => {
    const expected = settings.node.clusterId;
    if (readRevocationList().has(certificateId)) skip(describeRevocation(certificateId).message);
    if (expected && clusterId !== expected) skip(`the node is not in cluster ${expected}`);
  };
  const handshake = new NodeHandshake({
    allowPlaintext: !isProtected,
    application: application.name,
    me: -1,
    memberKey,
    version,
    knownVersion,
    onPeer,
  });
  const credentials = handshake.credentialsFor(null);
  const request = {
    addresses: [...addresses],
    stays_learner: staysLearner,
    replaces: replaces ?? null,
  };
  const candidates = new Map(seeds.map((seed) => [formatAddress(seed.host, seed.port), seed]));
  for (;;) {
    let problem = "";
    for (const [text, { host, port }] of candidates) {
      const channel = new MprpcChannel({ host, port, credentials, ...(tls && { tls }) });
      const stub = new Cluster_Stub(channel);
      try {
        await checkNoLeftoverData(dataDir, addresses, stub);
        const { id, record } = await stub.AddMember(request, { timeoutMs: maxAddMs });
        log.info({ node: id }, `joined the cluster as node ${id}`);
        return { id, members: decodeMembers(record) };
      } catch (error) {
        if (!(error instanceof RpcError) || !retryableStatuses.has(error.status)) throw error;
        problem = `${text}: ${error.message}`;
        const known = await stub.ListMembers({}, { timeoutMs: maxConnectMs }).catch(() => null);
        for (const address of known?.members.flatMap((member) => member.addresses) ?? []) {
          const parsed = parseAddress(address);
          // Map iteration also visits entries added during the loop.
          if (parsed !== null) candidates.set(formatAddress(parsed.host, parsed.port), parsed);
        }
      } finally {
        channel.close();
      }
    }
    warnings.add({}, `can't join the cluster yet; retrying: ${problem}`);
    await sleep(retryMs);
  }
}
