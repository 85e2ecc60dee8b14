import type { Mutant } from "./mutant.js";

const handshake = "raft/transport/nodeHandshake.ts";
const hello = "raft/transport/nodeHello.ts";
const credentials = "raft/transport/nodeCredentials.ts";
const clusterKey = "raft/transport/clusterKey.ts";
const peer = "raft/raftRpcUtil.ts";
const sender = "raft/driver/snapshotSender.ts";
const book = "raft/transport/peerDirectory.ts";
const layer = "peer";

/** How nodes authenticate, and how they use their connections to each other. */
export const peerMutants: readonly Mutant[] = [
  {
    name: "client's proof not checked",
    breaks: "anybody who knows the ids of the cluster and of its key can connect as a node",
    layer,
    file: handshake,
    from: 'if (!key.isProof(args.Proof, "client", client.KeyId, hellos))',
    to: "if (args.Proof.length === 0)",
  },
  {
    name: "server's proof not checked",
    breaks: "a node sends its log to any program that listens at the address of another node",
    layer,
    file: credentials,
    from: 'if (!key.isProof(Proof, "server", key.keyId, hellos))',
    to: "if (Proof.length === 0)",
  },
  {
    name: "proof of the other side accepted",
    breaks: "a client without the key authenticates with the proof that the server has just sent",
    layer,
    file: clusterKey,
    from: "mprpc-raft handshake ${prover}",
    to: "mprpc-raft handshake",
  },
  {
    name: "random bytes used again",
    breaks: "the recorded proof of one connection is valid on another one",
    layer,
    file: hello,
    from: "Random: randomBytes(randomBytesCount),",
    to: "Random: new Uint8Array(randomBytesCount),",
  },
  {
    name: "second proof on a connection",
    breaks: "a client may try one proof after the other for the same hello",
    layer,
    file: handshake,
    from: "const challenge = this.#challenges.get(origin) ?? null;\n    this.#challenges.set(origin, null);",
    to: "const challenge = this.#challenges.get(origin) ?? null;",
  },
  {
    name: "one node speaks for another",
    breaks: "a node that has authenticated may send requests in the name of any other node",
    layer,
    file: "raft/raftService.ts",
    from: "principal.member === from && principal.isMember;",
    to: "from >= 0 && principal.isMember;",
  },
  {
    name: "id in a node's certificate ignored",
    breaks: "any node can act as any other one, and so can users who have the cluster key",
    layer,
    file: handshake,
    from: 'return ids.includes(book.certificateIdOf(Member - 1) ?? "none");',
    to: "return ids !== null;",
  },
  {
    name: "open connections of removed nodes stay",
    breaks: "a node that was replaced goes on sending Raft requests until its connection is lost",
    layer,
    file: "raft/raftService.ts",
    from: "principal.member === from && principal.isMember;",
    to: "principal.member === from;",
  },
  {
    name: "old program admitted",
    breaks: "a node takes part though its program does not know the version of the cluster",
    layer,
    file: hello,
    from: "if (known >= version) return null;",
    to: "if (known >= 1) return null;",
  },
  {
    name: "heartbeats behind the entries",
    breaks: "a heartbeat waits until a large value has been sent, so that a follower campaigns",
    layer,
    file: peer,
    from: "const channel = request.entries.length === 0 ? this.#channel : this.#bulk;",
    to: "const channel = this.#bulk;",
  },
  {
    name: "snapshots before the heartbeats",
    breaks: "a snapshot fills the connection that is meant for everything small",
    layer,
    file: peer,
    from: "this.#bulk.callMethod(\n      raftRpcMethods.InstallSnapshot,",
    to: "this.#channel.callMethod(\n      raftRpcMethods.InstallSnapshot,",
  },
  {
    name: "refused chunk ignored",
    breaks: "a snapshot counts as installed although the follower has refused one of its chunks",
    layer,
    file: sender,
    from: "if (reply?.accepted !== true) break;\n      accepted = reply.nextOffset;",
    to: "if (reply === null) break;\n      accepted = reply.nextOffset;",
  },
  {
    name: "whole snapshot at once",
    breaks: "a leader reads a snapshot into memory faster than the follower takes it",
    layer,
    file: sender,
    from: "if (!isDone && out.length < maxChunks) {",
    to: "if (!isDone) {",
  },
  {
    name: "member removed by an uncommitted record",
    breaks: "a node ends for good because of a change of the members that never happens",
    layer,
    file: book,
    from: "this.#learn(committed);",
    to: "this.#learn(newest);",
  },
  {
    name: "removed member accepted",
    breaks: "a node that was down while the members changed accepts requests of removed nodes",
    layer,
    file: book,
    from: "if (members.index <= Math.max(this.#committed.index, this.#recordsUpTo)) return;",
    to: "return;",
  },
  {
    name: "moved member not looked for",
    breaks: "after a node has come back with another address, the others wait for the old one",
    layer,
    file: handshake,
    from: "if (book?.met(node, args) === true) book.onMoved(node);",
    to: "book?.met(node, args);",
  },
];
