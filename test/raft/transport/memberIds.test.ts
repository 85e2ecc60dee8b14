import { beforeEach, expect, test } from "vitest";
import { CertificateAuthority, type Issued } from "../../../cli/cert/certificateAuthority.js";
import { silentLogger } from "../../../lib/logger.js";
import { raftRpc_Stub } from "../../../proto/index.js";
import {
  decodeMembers,
  firstMembers,
  type Member,
  type Members,
} from "../../../raft/core/members.js";
import type { Raft } from "../../../raft/raft.js";
import { RaftRpcUtil } from "../../../raft/raftRpcUtil.js";
import { RaftService } from "../../../raft/raftService.js";
import type { ClusterKey } from "../../../raft/transport/clusterKey.js";
import { PeerDirectory } from "../../../raft/transport/peerDirectory.js";
import { NodeHandshake } from "../../../raft/transport/nodeHandshake.js";
import { getNodeDnsName, type RpcError } from "../../../rpc/index.js";
import { eventually } from "../../support/eventually.js";
import { newClusterKey } from "../../support/testKey.js";
import { openChannel, serve } from "../../rpc/support.js";

/** Over TLS, the cluster key alone is not sufficient to authenticate as a node. */

const testCa = await CertificateAuthority.create();
const firstKey = await newClusterKey();
const secondKey = await newClusterKey(firstKey);
const idOfNode = (node: number): string => `${node}`.repeat(32);
const certificates = await Promise.all([0, 1, 2].map((id) => testCa.issueNode(idOfNode(id))));

let peerDirectory: PeerDirectory;
let key: ClusterKey;
let port: number;

/** Starts node 1. */
beforeEach(async () => {
  const members = [0, 1, 2].map((id) => ({ id, addresses: [], certificateId: idOfNode(id) }));
  peerDirectory = new PeerDirectory(1, firstMembers(members), []);
  key = firstKey;
  const credentials = { ...certificates[1]!, ca: testCa.ca };
  const tls = { credentials, requestCert: true, rejectUnauthorized: false };
  const raft = {
    isRunning: true,
    timeoutNow: (_: unknown, done: (reply: object) => void) => done({ term: 1 }),
  };
  const nodeId = Buffer.alloc(16, 1);
  const handshake = new NodeHandshake({ key: () => key, directory: peerDirectory, me: 1, nodeId });
  ({ port } = await serve([new RaftService(raft as unknown as Raft), handshake], { tls }));
});

/** Applies a membership change on node 1. */
function change(changed: (before: Members) => readonly Member[]): void {
  const before = decodeMembers(peerDirectory.introduction.Members);
  const next = { ...before, index: before.index + 1, members: changed(before) };
  peerDirectory.updateFromLog(next, next);
}

/** Connects with the cluster key, claiming to be node 0. The returned function sends a Raft request. */
function connect(certificate?: Issued, own?: PeerDirectory): () => Promise<string> {
  const tls = {
    credentials: { ...certificate, ca: testCa.ca },
    servername: getNodeDnsName(idOfNode(1)),
  };
  const handshake = new NodeHandshake({
    key: firstKey,
    directory: own,
    me: 0,
    nodeId: Buffer.alloc(16),
  });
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
  const rejection = /^UNAUTHENTICATED.*client certificate does not belong to node 0/;
  expect(await connect(certificates[0])()).toBe("answered");
  expect(await connect(certificates[2])()).toMatch(rejection);
  expect(await connect(await testCa.issueClient("node 0"))()).toMatch(rejection);
  expect(await connect(await foreign.issueNode(idOfNode(0)))()).toMatch(
    /^UNAUTHENTICATED.*client certificate is not trusted/,
  );
  expect(await connect()()).toMatch(rejection);
});

test("a replaced node is denied access, even on an open connection", async () => {
  const send = connect(certificates[0]);
  expect(await send()).toBe("answered");
  change(({ members }) => members.map((member) => ({ ...member, certificateId: idOfNode(7) })));
  expect(await send()).toMatch(/^UNAUTHENTICATED: node 0 is no longer authorized/);
  expect(await send()).toMatch(/^UNAUTHENTICATED.*client certificate does not belong to node 0/);
});

test("a removed node is denied access and notified of its removal", async () => {
  const send = connect(certificates[0]);
  expect(await send()).toBe("answered");
  const before = peerDirectory.introduction;
  change(({ members }) => members.slice(1));
  expect(await send()).toMatch(/^UNAUTHENTICATED: node 0 is no longer authorized/);
  const own = new PeerDirectory(0, decodeMembers(before.Members), []);
  let isNotified = false;
  own.onRemoved = () => (isNotified = true);
  expect(await connect(certificates[0], own)()).toMatch(/^UNAUTHENTICATED.*was removed/);
  expect(isNotified).toBe(true);
});

test("an open connection is closed when its cluster key is revoked", async () => {
  const send = connect(certificates[0]);
  expect(await send()).toBe("answered");
  key = secondKey;
  expect(await send()).toMatch(/^UNAUTHENTICATED: node 0 is no longer authorized/);
  expect(await send()).toMatch(/^UNAUTHENTICATED.*different keys/);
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
