/** Users, roles and node credentials in an `InProcessCluster` with TLS. */

import path from "node:path";
import { readMemberState } from "../../cluster/identity/quarantine.js";
import { knownVersion } from "../../cluster/knownVersion.js";
import { Access_Stub, type mprpc } from "../../proto/index.js";
import { NodeHandshake } from "../../raft/handshake/nodeHandshake.js";
import { PeerDirectory } from "../../raft/handshake/peerDirectory.js";
import type { ChannelCredentials } from "../../rpc/authentication.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import { eventually } from "./eventually.js";
import { InProcessCluster } from "./inProcessCluster.js";

/** Starts a cluster with TLS, in which "root" is the administrator. */
export async function startSecured(size: number, settings = {}): Promise<InProcessCluster> {
  const cluster = await InProcessCluster.start(size, settings, { tls: true });
  await changeAccess(cluster, { set_user: { name: "root", admin: true } });
  return cluster;
}

/** Changes users and roles as root. */
export async function changeAccess(
  cluster: InProcessCluster,
  change: mprpc.access.v1.ChangeRequest.$Properties,
): Promise<void> {
  await eventually("the leader accepts the change", async () => {
    const stub = new Access_Stub(cluster.connect(await cluster.leader(), { certs: "root" }));
    return stub.Change(change).catch((error: unknown) => {
      if (error instanceof RpcError && error.status === RpcStatus.UNAVAILABLE) return false;
      throw error;
    });
  });
}

/** Creates a role and a user with the same name, and a certificate for the user. */
export async function addUser(
  cluster: InProcessCluster,
  name: string,
  grants: mprpc.access.v1.Grant.$Properties[],
): Promise<void> {
  await cluster.addCertificate(name);
  await changeAccess(cluster, {
    set_role: { name, grants },
    set_user: { name, roles: [name] },
    before_admin: true,
  });
}

/** Returns credentials from node `me` to node `to`, as an attacker with `me`'s disk could. */
export async function nodeCredentials(
  { dataDir }: InProcessCluster,
  me: number,
  to: number,
): Promise<ChannelCredentials> {
  const { key: memberKey, members } = (await readMemberState(path.join(dataDir, `node${me}`)))!;
  const handshake = new NodeHandshake({
    allowPlaintext: true,
    me,
    memberKey,
    directory: new PeerDirectory(me, members!),
    version: "attack",
    raft: {
      clusterVersion: knownVersion,
      knownVersion,
      setSupportedVersion: () => {},
      nodeConnected: () => {},
    },
  });
  return handshake.credentialsFor(to);
}
