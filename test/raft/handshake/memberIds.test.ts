import { beforeEach, expect, test } from "vitest";
import { CertificateAuthority, type Issued } from "../../../cli/cert/certificateAuthority.js";
import { createCluster } from "../../../cluster/identity/bootstrap.js";
import { silentLogger } from "../../../lib/logger.js";
import { raftRpc_Stub } from "../../../proto/index.js";
import { firstMembers, type Member } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import { PeerDirectory } from "../../../raft/handshake/peerDirectory.js";
import type { Raft } from "../../../raft/raft.js";
import { RaftRpcUtil } from "../../../raft/raftRpcUtil/raftRpcUtil.js";
import { RaftService } from "../../../raft/raftRpcUtil/raftService.js";
import type { RpcError } from "../../../rpc/index.js";
import { getNodeDnsName } from "../../../rpc/tls/tlsDirectory.js";
import { openChannel, serve } from "../../rpc/support.js";
import { eventually } from "../../support/eventually.js";

/** Over TLS, a node needs its certificate in addition to its member key. */

const testCa = await CertificateAuthority.create();
const idOfNode = (node: number): string => `${node}`.repeat(32);
const certificates = await Promise.all([0, 1, 2].map((id) => testCa.issueNode(idOfNode(id))));

const keys = [0, 1, 2].map(() => MemberKey.generate());
const first = createCluster(
  firstMembers(
    keys.map(({ publicKey }, id) => ({
      id,
      addresses: [],
      publicKey,
      certificateId: idOfNode(id),
    })),
  ),
);

let directory: PeerDirectory;
let revocationList: Set<string>;
let port: number;

/** Starts node 1. */
beforeEach(async () => {
  directory = new PeerDirectory(1, first);
  revocationList = new Set();
  const credentials = { ...certificates[1]!, ca: testCa.ca };
  const tls = { credentials, requestCert: true, rejectUnauthorized: false };
  const raft = {
    isRunning: true,
    timeoutNow: (_: unknown, done: (reply: object) => void) => done({ term: 1 }),
  };
  const readRevocationList = () => revocationList;
  const handshake = new NodeHandshake({
    directory,
    me: 1,
    memberKey: keys[1]!,
    readRevocationList,
  });
  ({ port } = await serve([new RaftService(raft as unknown as Raft), handshake], { tls }));
});

/** Applies a membership change on node 1. */
function change(members: readonly Member[]): void {
  directory.commit({ ...first, index: 1, members });
}

/** Connects with the member key of node 0. The returned function sends a Raft request. */
function connect(certificate?: Issued, own = new PeerDirectory(0, first)): () => Promise<string> {
  const tls = {
    credentials: { ...certificate, ca: testCa.ca },
    servername: getNodeDnsName(idOfNode(1)),
  };
  const handshake = new NodeHandshake({ directory: own, me: 0, memberKey: keys[0]! });
  const credentials = handshake.credentialsFor(1);
  const channel = openChannel(port, { tls, credentials });
  return () =>
    new raftRpc_Stub(channel).TimeoutNow({ Term: 1, LeaderId: 0 }).then(
      () => "answered",
      (error: unknown) => `${(error as RpcError).code}: ${(error as RpcError).message}`,
    );
}

test("a node is accepted only with its own certificate", async () => {
  const foreign = await CertificateAuthority.create();
  const rejection = /^UNAUTHENTICATED.*the client has no node certificate/;
  expect(await connect(certificates[0])()).toBe("answered");
  expect(await connect(certificates[2])()).toMatch(
    /^UNAUTH.*certificate does not belong to node 0/,
  );
  expect(await connect(await testCa.issueClient("node 0"))()).toMatch(rejection);
  expect(await connect(await foreign.issueNode(idOfNode(0)))()).toMatch(/^UNAVAILABLE/);
  expect(await connect()()).toMatch(rejection);
});

test("a replaced node is denied access, even on an open connection", async () => {
  const send = connect(certificates[0]);
  expect(await send()).toBe("answered");
  change(first.members.map((member) => ({ ...member, certificateId: idOfNode(7) })));
  expect(await send()).toMatch(
    /^UNAUTHENTICATED: node 0 must authenticate again: the certificate does not belong to node 0/,
  );
  expect(await send()).toMatch(/^UNAUTHENTICATED.*certificate does not belong to node 0/);
});

test("a removed node is denied access, even on an open connection", async () => {
  const send = connect(certificates[0]);
  expect(await send()).toBe("answered");
  change(first.members.slice(1));
  expect(await send()).toMatch(
    /^UNAUTHENTICATED: node 0 must authenticate again: node 0 was removed/,
  );
  expect(await send()).toMatch(/^UNAUTHENTICATED.*was removed/);
});

test("a certificate in the revocation list is rejected, on a client and on a server", async () => {
  const own = new PeerDirectory(0, { ...first, revokedCertificates: [idOfNode(1)] });
  expect(await connect(certificates[0], own)()).toMatch(/^UNAUTHENTICATED.*1{32} is revoked/);
  revocationList.add(idOfNode(0));
  expect(await connect(certificates[0])()).toMatch(/^UNAUTHENTICATED.*0{32} is revoked/);
});

test("a node sends nothing to a server that has a member's certificate, but not its key", async () => {
  const members = first.members.map((it) => (it.id === 1 ? { ...it, publicKey: "other" } : it));
  const own = new PeerDirectory(0, { ...first, members, secrets: ["unknown to the server"] });
  expect(await connect(certificates[0], own)()).toMatch(/^UNAUTHENTICATED.*member key of node 1/);
});

test("a node logs why it rejects a peer's certificate", async () => {
  const lines: string[] = [];
  const log = { ...silentLogger, warn: (_: object, line: string) => void lines.push(line) };
  const tls = { credentials: { ca: testCa.ca }, servername: getNodeDnsName(idOfNode(2)) };
  const peer = new RaftRpcUtil({ host: "127.0.0.1", port, tls, log });
  await eventually("a log line", async () => lines.length > 0);
  peer.close();
  expect(lines[0]).toMatch(/^TLS handshake with 127.0.0.1:\d+: .* is not in the cert's altnames/);
});
