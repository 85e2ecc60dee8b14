import type { Mutant } from "./mutant.js";

const handshake = "raft/transport/nodeHandshake.ts";
const hello = "raft/transport/nodeHello.ts";
const credentials = "raft/transport/nodeCredentials.ts";
const clusterKey = "raft/transport/clusterKey.ts";
const peer = "raft/raftRpcUtil.ts";
const sender = "raft/driver/snapshotSender.ts";
const directoryFile = "raft/transport/peerDirectory.ts";
const layer = "peer";

/** Peer authentication and transport. */
export const peerMutants: readonly Mutant[] = [
  {
    name: "client's proof not checked",
    breaks: "anyone who knows the cluster id and the key id can connect as a node",
    layer,
    file: handshake,
    from: 'if (!key.verifyProof(args.Proof, "client", client.KeyId, hellos))',
    to: "if (args.Proof.length === 0)",
  },
  {
    name: "server's proof not checked",
    breaks: "a node sends its log to any process that listens on a peer's address",
    layer,
    file: credentials,
    from: 'if (!key.verifyProof(Proof, "server", key.keyId, hellos))',
    to: "if (Proof.length === 0)",
  },
  {
    name: "reflected proof accepted",
    breaks: "a client without the key authenticates by echoing the server's proof",
    layer,
    file: clusterKey,
    from: "mprpc-raft handshake ${prover}",
    to: "mprpc-raft handshake",
  },
  {
    name: "nonce reused",
    breaks: "a proof recorded on one connection can be replayed on another",
    layer,
    file: hello,
    from: "Random: randomBytes(randomBytesCount),",
    to: "Random: new Uint8Array(randomBytesCount),",
  },
  {
    name: "second proof on a connection",
    breaks: "a client can try multiple proofs in one handshake",
    layer,
    file: handshake,
    from: "const challenge = this.#challenges.get(origin) ?? null;\n    this.#challenges.set(origin, null);",
    to: "const challenge = this.#challenges.get(origin) ?? null;",
  },
  {
    name: "node impersonates a peer",
    breaks: "an authenticated node can send requests with another node's id",
    layer,
    file: "raft/raftService.ts",
    from: "principal.member === from && principal.isMember;",
    to: "from >= 0 && principal.isMember;",
  },
  {
    name: "id in a node's certificate ignored",
    breaks: "any node, or any user with the cluster key, can impersonate any node",
    layer,
    file: handshake,
    from: 'return ids.includes(directory.getCertificateId(Member - 1) ?? "none");',
    to: "return ids !== null;",
  },
  {
    name: "removed nodes stay connected",
    breaks: "a replaced node can keep sending Raft requests until its connection closes",
    layer,
    file: "raft/raftService.ts",
    from: "principal.member === from && principal.isMember;",
    to: "principal.member === from;",
  },
  {
    name: "outdated binary admitted",
    breaks: "a node is admitted although its binary does not support the cluster version",
    layer,
    file: hello,
    from: "if (known >= version) return null;",
    to: "if (known >= 1) return null;",
  },
  {
    name: "heartbeats behind the entries",
    breaks: "a heartbeat is queued behind a large value, so a follower starts an election",
    layer,
    file: peer,
    from: "const channel = request.entries.length === 0 ? this.#channel : this.#bulk;",
    to: "const channel = this.#bulk;",
  },
  {
    name: "snapshots before the heartbeats",
    breaks: "a snapshot saturates the connection reserved for small messages",
    layer,
    file: peer,
    from: "this.#bulk.callMethod(\n      raftRpcMethods.InstallSnapshot,",
    to: "this.#channel.callMethod(\n      raftRpcMethods.InstallSnapshot,",
  },
  {
    name: "rejected chunk ignored",
    breaks: "a snapshot counts as installed although the follower rejected a chunk",
    layer,
    file: sender,
    from: "if (reply?.accepted !== true) break;\n      accepted = reply.nextOffset;",
    to: "if (reply === null) break;\n      accepted = reply.nextOffset;",
  },
  {
    name: "snapshot sent without backpressure",
    breaks: "a leader reads a snapshot into memory faster than the follower consumes it",
    layer,
    file: sender,
    from: "if (!isDone && out.length < maxChunks) {",
    to: "if (!isDone) {",
  },
  {
    name: "member removed by an uncommitted record",
    breaks: "a node shuts down permanently because of a membership change that is never committed",
    layer,
    file: directoryFile,
    from: "this.#learn(committed);",
    to: "this.#learn(newest);",
  },
  {
    name: "removed member accepted",
    breaks: "a node that was down during a membership change accepts requests from removed nodes",
    layer,
    file: directoryFile,
    from: "if (members.index <= Math.max(this.#committed.index, this.#recordsUpTo)) return;",
    to: "return;",
  },
  {
    name: "moved member not rediscovered",
    breaks: "peers keep using the old address of a node that restarted on a new one",
    layer,
    file: handshake,
    from: "if (directory?.handleIntroduction(node, args) === true) directory.onMoved(node);",
    to: "directory?.handleIntroduction(node, args);",
  },
];
