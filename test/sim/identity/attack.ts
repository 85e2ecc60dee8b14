import { noBytes } from "../../../lib/bytes.js";
import { nativeVersion } from "../../../raft/core/clusterVersions.js";
import { firstMembers, type Members } from "../../../raft/core/members.js";
import { MemberKey } from "../../../raft/handshake/memberKey.js";
import { NodeHandshake } from "../../../raft/handshake/nodeHandshake.js";
import { PeerDirectory } from "../../../raft/handshake/peerDirectory.js";
import { RaftRpcUtil } from "../../../raft/raftRpcUtil/raftRpcUtil.js";
import type { ChannelCredentials } from "../../../rpc/authentication.js";
import { port, toHostName } from "../sockets/simTcp.js";
import { toAddress, type MachineContext } from "./context.js";
import type { Directory } from "./histories.js";
import type { Machine } from "./machine.js";

/**
 * Attacks a node that has committed the revocation of `hostile`, with everything that `hostile` has
 * ever known. It claims every member ID at once, reports that the victim was removed, and tries to become its leader.
 * @param endpoint the attacker's machine, which must be the current process.
 */
export function attack(
  hostile: Directory,
  victim: Machine,
  endpoint: number,
  { prng, clock, count }: MachineContext,
): void {
  const { process } = victim;
  const history = hostile.history!;
  const { clusterId, nextId } = history.members;
  const term = victim.node!.raft.term + 1_000;
  for (let me = 0; me <= nextId; me++) {
    // It may also pose as a member that has lost its disk.
    const isEmpty = prng.chance(0.25);
    const memberKey = prng.chance(0.75) ? hostile.key : MemberKey.generate();
    const addresses = [toAddress(endpoint)];
    const forged: Members = {
      ...firstMembers([{ id: me, addresses, publicKey: memberKey.publicKey }]),
      ...(!isEmpty && { clusterId: clusterId!, index: 1e12, secrets: [...hostile.secrets] }),
      nextId: nextId + 1,
    };
    const handshake = new NodeHandshake({
      allowPlaintext: true,
      me,
      memberKey,
      directory: new PeerDirectory(me, forged),
      raft: {
        clusterVersion: 1,
        knownVersion: nativeVersion,
        setSupportedVersion: () => {},
        nodeConnected: () => {},
      },
      introduce: () => ({ addresses, members: forged }),
      onPeer: (_peer, { members }) => {
        count("hostile handshake");
        for (const secret of members?.secrets ?? []) hostile.secrets.add(secret);
        history.checkRevocations();
      },
    });
    const credentials: ChannelCredentials = {
      async authenticate(connection) {
        // A later process on that machine may have another disk, which the threat model does not protect.
        if (victim.process !== process) throw new Error("the victim has exited");
        // An attacker sends its requests whatever the outcome of the handshake.
        await handshake
          .credentialsFor(null)
          .authenticate(connection)
          .catch(() => {});
        count("hostile request");
      },
    };
    const stub = new RaftRpcUtil({ host: toHostName(victim.id), port, credentials });
    const vote = {
      lastLogIndex: 1e12,
      lastLogTerm: term,
      preVote: false,
      leadershipTransfer: true,
    };
    stub.RequestVote({ type: "RequestVote", term, from: me, ...vote }, () => {});
    const entries = [{ index: 1, term, command: noBytes }];
    const append = { prevLogIndex: 0, prevLogTerm: 0, entries, leaderCommit: 1, admits: 0 };
    stub.AppendEntries({ type: "AppendEntries", term, from: me, ...append }, () => {});
    clock.after(500, () => stub.close());
  }
}
