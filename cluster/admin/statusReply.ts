import path from "node:path";
import type { mprpc } from "../../proto/index.js";
import { briefFields } from "../../proto/status.js";
import { getVoterIds } from "../../raft/core/members.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { User } from "../../kvserver/state/users/users.js";
import { probeLinks, requestStatus } from "./links.js";
import type { ServiceParts } from "../../kvserver/requests/serviceParts.js";

type Reply = mprpc.maintenance.v1.StatusReply.$Properties;

/**
 * How much of a node's status a client may see, on any port:
 *
 * - `brief`: the node's ID and role.
 * - `full`: also sizes and counts, which leak information about all keys.
 * - `admin`: also the addresses and names of clients.
 */
export type StatusDetail = "brief" | "full" | "admin";

export function getStatusDetail({ isAdmin, read }: User): StatusDetail {
  return isAdmin ? "admin" : read.isAll ? "full" : "brief";
}

export function redactStatus(status: Reply, detail: StatusDetail): Reply {
  if (detail === "brief")
    return Object.fromEntries(briefFields.map((name) => [name, status[name]]));
  if (detail === "admin" || !status.Load) return status;
  return { ...status, Load: { ...status.Load, Clients: [], StalledWatcherPeer: "" } };
}

/** Builds the `Status` reply. */
export async function statusReply(
  parts: ServiceParts,
  version: string,
  controller: MprpcController,
  { ProbePeers, ForwardTo }: mprpc.maintenance.v1.StatusRequest,
): Promise<Reply> {
  const { principal } = controller.origin;
  if (ForwardTo > 0) {
    if (principal?.privileged === true) return requestStatus(parts.raft, ForwardTo - 1);
    throw new RpcError(RpcStatus.PERMISSION_DENIED, "only members may set ForwardTo");
  }
  const detail = getStatusDetail(parts.access.getUserForStatus(controller.origin));
  if (detail === "brief") return briefStatus(parts, version);
  const Links = ProbePeers ? await probeLinks(parts.raft) : [];
  return redactStatus({ ...fullStatus(parts, version), Links }, detail);
}

function briefStatus({ raft }: ServiceParts, version: string): Reply {
  const { role, term, leader } = raft.status();
  return {
    NodeId: raft.id,
    Role: role,
    Term: term,
    LeaderHint: leader + 1,
    Version: version,
    ClockMs: Date.now(),
    ProcessId: process.pid,
    Voters: getVoterIds(raft.members),
    ClusterId: raft.committedMembers.clusterId ?? "",
  };
}

export function fullStatus(parts: ServiceParts, version: string): Reply {
  const { raft, persister, state: applied, dataLimit, security, load, backups, checks } = parts;
  const state = raft.status();
  const { machine, lastApplied } = applied;
  const { certificateExpiresAtMs, caExpiresAtMs, insecure } = security();
  const { lastBackupMs, backupProblem } = backups();
  const { directory, freeBytes, isLow } = persister.space;
  return {
    ...briefStatus(parts, version),
    CommitIndex: state.commitIndex,
    LastApplied: lastApplied,
    LastLogIndex: state.lastLogIndex,
    SnapshotIndex: state.snapshotIndex,
    UptimeMs: Math.ceil(performance.now()),
    LogBytes: persister.logBytes,
    LogSyncs: persister.logSyncs,
    // `freeBytes` is Infinity if the free space is unknown.
    DiskFreeBytes: Number.isFinite(freeBytes) ? freeBytes : 0,
    DiskIsLow: isLow,
    Keys: machine.keyCount,
    Sessions: machine.sessionCount,
    Revision: machine.data.revision,
    HistoryFloor: machine.data.floor,
    HistoryBytes: machine.data.historyBytes,
    DataBytes: machine.dataBytes,
    MaxDataBytes: dataLimit.maxBytes,
    Leases: machine.leases.sharedCount,
    KeysWithTtl: machine.leases.privateCount,
    ClusterVersion: raft.clusterVersion,
    KnownVersion: raft.knownVersion,
    CertificateExpiresAtMs: certificateExpiresAtMs,
    CaExpiresAtMs: caExpiresAtMs,
    Insecure: insecure,
    LastBackupMs: lastBackupMs,
    BackupProblem: backupProblem,
    DifferingNodes: [...checks.differing],
    Directory: path.resolve(directory),
    Load: load(),
    WaitingFor: parts.waitingFor(),
    Joining: raft.isJoining,
    AllowsCppNodes: parts.options.commandCodec === "boost",
    Peers: state.followers.map((follower) => ({
      NodeId: follower.id,
      MatchIndex: follower.matchIndex,
      NextIndex: follower.nextIndex,
      State: follower.joining ? "joining" : follower.state,
      Reachable: raft.isResponsive(follower),
    })),
  };
}
