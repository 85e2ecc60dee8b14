import type { Mutant } from "./mutant.js";

const hello = "raft/handshake/nodeHello.ts";
const directory = "raft/handshake/peerDirectory.ts";
const peers = "cluster/identity/peers.ts";
const bootstrap = "cluster/identity/bootstrap.ts";
const members = "raft/core/members.ts";

type Row = [name: string, breaks: string, file: string, from: string, to: string];

/** Cluster and member identity: see docs/reference/threat-model.md. */
export const identityMutants: readonly Mutant[] = (
  [
    [
      "identity: cluster ID not compared",
      "nodes of different clusters exchange Raft messages",
      directory,
      "if (clusterId !== this.clusterId) return describeClusterMismatch(clusterId, this.clusterId);",
      "",
    ],
    [
      "identity: member file not checked against a large log",
      "a node whose log is large starts with a missing or foreign member file",
      "cluster/identity/memberFile.ts",
      "[...(evicted?.typed ?? []), ...entries]",
      "entries",
    ],
    [
      "identity: member key not proved",
      "anyone who has seen a member's public key can act as that member",
      hello,
      "!verifySignature(hello.PublicKey, transcript, proof?.Signature ?? noBytes)",
      "verifySignature === null",
    ],
    [
      "identity: any member key accepted",
      "an admitted node can claim any member's ID",
      directory,
      "if (owner?.publicKey === publicKey)",
      "if (owner !== undefined)",
    ],
    [
      "identity: former secret accepted",
      "a removed node poses as a member that joined later",
      directory,
      "peer.secret !== undefined && peer.secret === this.secret",
      "peer.secret !== undefined",
    ],
    [
      "identity: secret not proved",
      "any admitted node poses as a member that joined later",
      hello,
      'isSameMac(computeMac(secret, "membership", transcript), proof?.Secret ?? noBytes)',
      "isSameMac !== null",
    ],
    [
      "identity: unlisted leader rejected",
      "a lagging node never accepts a leader that joined later",
      directory,
      "if (peer.secret !== undefined && peer.secret === this.secret) return null;",
      "",
    ],
    [
      "identity: secret survives a removal",
      "a removed node can sign etcd tokens and pose as a new member",
      members,
      "[createSecret(), ...now.secrets]",
      "[...now.secrets]",
    ],
    [
      "identity: certificate survives a removal",
      "a removed node joins again with its certificate",
      members,
      "[...(now.revokedCertificates ?? []), ...certificates]",
      "[...(now.revokedCertificates ?? [])]",
    ],
    [
      "identity: revocation not stored",
      "a node trusts a removed member again after a restart",
      peers,
      "void this.#save(committedMembers);",
      ";",
    ],
    [
      "identity: one accuser suffices",
      "a single hostile peer makes a healthy node exit as removed",
      peers,
      "if (2 * others.filter((id) => this.#accusers.has(id)).length <= others.length) return;",
      "void others;",
    ],
    [
      "identity: unverified introduction used",
      "a removed node moves members and reports them as removed",
      peers,
      "else if (this.directory.check(peer) === null) this.#onMember(",
      "else this.#onMember(",
    ],
    [
      "identity: new key from anywhere",
      "a removed node takes over a member's ID by posing as its wiped disk",
      peers,
      'contact === "member" && (needsCertificate || isCurrentAddress(member, dialed))',
      "contact",
    ],
    [
      "identity: secrets sent to non-members",
      "a removed node learns the new secret from a handshake",
      peers,
      "isAdopting ? committed : withoutSecrets(committed)",
      "committed",
    ],
    [
      "identity: C++ mode on the peer's word",
      "a removed node plants a log on a wiped node",
      directory,
      "isCppCompatible && this.isCppCompatible",
      "isCppCompatible",
    ],
    [
      "identity: probe is privileged",
      "a seed relays a member's handshake and acts as that member",
      "raft/handshake/nodeHandshake.ts",
      "if (!hello.IsProbe) {",
      "if (hello) {",
    ],
    [
      "identity: bootstrap ignores disagreement",
      "nodes with different config files create two clusters",
      bootstrap,
      "if (problem !== null) return problem;",
      "",
    ],
    [
      "identity: bootstrap without all nodes",
      "wiped nodes create a new cluster while the intact one is down",
      bootstrap,
      'mode === "majority" ? founders.length > missing.length : missing.length === 0',
      "founders.length > missing.length",
    ],
    [
      "identity: cluster adopted from a removed node",
      "a removed node lures a wiped one into a fake cluster",
      bootstrap,
      "&& isTrusted(report)",
      "",
    ],
    [
      "identity: forged member list accepted",
      "a removed node reaches real data through a wiped node that it has misled",
      directory,
      "peer.secretNumber >= (owner.secretNumber ?? 0)",
      "peer.secretNumber >= -1",
    ],
    [
      "identity: peers counted by key",
      "a removed node outvotes the members by using many keys",
      bootstrap,
      "getNodeName(peer))).size",
      "peer.publicKey)).size",
    ],
    [
      "identity: forwarding outlives a removal",
      "a node forwards etcd writes and passwords to a removed leader",
      "raft/raft.ts",
      "if (!ids.has(id)) this.#removePeer(id, peer);",
      "if (!ids.has(id)) peer.onDown = () => {};",
    ],
    [
      "identity: cloned directory starts",
      "a copy with another cluster's config file writes to its original cluster",
      "cluster/node/findIdentity.ts",
      "if (stored !== undefined) await checkNotCloned(config, stored.members, found, survey);",
      "",
    ],
    [
      "identity: --join ignored for a moved node",
      "a node that has moved is rejected despite --join",
      "cluster/node/findIdentity.ts",
      "if (!hasJoinFlag(config)) {",
      "if (true) {",
    ],
    [
      "identity: other names taken for a clone",
      "a node that reaches its peers by other names does not start",
      "cluster/node/misplacedData.ts",
      "if ([...(await survey.run(configured)).values()].some(isOurs)) return;",
      "",
    ],
    [
      "identity: recorded address taken for a clone",
      "a node whose listed peer is down does not start",
      "cluster/node/misplacedData.ts",
      " || members.some((it) => isAt(it, configured))",
      "",
    ],
    [
      "identity: renumbered node starts empty",
      "reordered lines start an empty cluster beside the data",
      "cluster/node/findIdentity.ts",
      'if (decision.action === "bootstrap") await checkNotRenumbered(config, decision.id);',
      "",
    ],
    [
      "identity: first cluster adopted after a login",
      "a Clerk with a stale first address logs in to another cluster",
      "clerk/login.ts",
      "if (view.isChoosing) rejectIf(await view.checkRivals(node, list));",
      "",
    ],
    [
      "identity: first cluster adopted without a login",
      "a Clerk with a stale first address writes to another cluster",
      "clerk/clusterView.ts",
      "return this.#at(endpoint).hasNoCluster;",
      "return true;",
    ],
    [
      "identity: first polled cluster adopted",
      "a status call makes a Clerk adopt the wrong cluster",
      "clerk/clusterView.ts",
      "if (!this.isChoosing) return resolve(",
      "if (true) return resolve(",
    ],
    [
      "identity: tie between clusters ignored",
      "a Clerk picks one of two clusters by the order of its addresses",
      "clerk/rivals.ts",
      ".length >= own.length",
      ".length > own.length",
    ],
    [
      "identity: restore counted as a rival",
      "nodes that a restore has left behind keep a new Clerk from the restored cluster",
      "clerk/rivals.ts",
      "!haveSameLineage(id, clusterId) &&",
      "id !== clusterId &&",
    ],
  ] satisfies Row[]
).map(([name, breaks, file, from, to]) => ({ name, breaks, file, from, to, layer: "peer" }));
