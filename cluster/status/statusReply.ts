import path from "node:path";
import type { mprpc } from "../../proto/index.js";
import { briefFields } from "../../proto/nodeStatus.js";
import { getVoterIds } from "../../raft/core/index.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import type { StatusDetail } from "../accessPolicy.js";
import type { ReplicaParts } from "../replica/replicaParts.js";
import { probeLinks, requestStatus } from "./probeLinks.js";
import type { LoadReport } from "./loadMeter.js";

type Reply = mprpc.maintenance.v1.StatusReply.$Properties;

export interface PortSecurity {
  readonly certificateExpiresAtMs: number;
  readonly caExpiresAtMs: number;
  /** True if the port also accepts plaintext connections. */
  readonly insecure: boolean;
  readonly usesSecret?: boolean;
}

/** The sources of the status fields that Raft and the storage don't provide. */
export interface NodeReports {
  /** The software version. */
  readonly version: string;
  /** See `Application.name`. */
  readonly application: string;
  readonly isEmbedded: boolean;
  /** When the node started, by the environment's clock. */
  readonly startedMs: number;
  /** Returns the port's TLS state. */
  readonly security: () => PortSecurity;
  /** Returns why the node does not belong to a cluster yet: see `StatusReply.WaitingFor`. */
  readonly waitingFor: () => string;
  /** Returns recent load metrics, or null if load is not being measured. */
  readonly load: () => LoadReport | null;
  /** Returns the fields that describe the state and its backups. */
  readonly describeState: () => Reply;
}

export function redactStatus(status: Reply, detail: StatusDetail): Reply {
  if (detail === "brief")
    return Object.fromEntries(briefFields.map((name) => [name, status[name]]));
  if (detail === "admin" || !status.Load) return status;
  return { ...status, Load: { ...status.Load, Clients: [], StalledWatcherPeer: "" } };
}

/** Builds the `Status` reply. */
export async function statusReply(
  parts: ReplicaParts,
  reports: NodeReports,
  controller: MprpcController,
  { ProbePeers, ForwardTo }: mprpc.maintenance.v1.StatusRequest,
): Promise<Reply> {
  const { principal } = controller.origin;
  if (ForwardTo > 0) {
    if (principal?.privileged === true) return requestStatus(parts.raft, ForwardTo - 1);
    throw new RpcError(RpcStatus.PERMISSION_DENIED, "only members may set ForwardTo");
  }
  const detail = parts.access.getUserForStatus(controller.origin).statusDetail;
  if (detail === "brief") return briefStatus(parts, reports);
  const Links = ProbePeers ? await probeLinks(parts.raft) : [];
  return redactStatus({ ...fullStatus(parts, reports), Links }, detail);
}

function briefStatus({ raft }: ReplicaParts, reports: NodeReports): Reply {
  const { role, term, leader } = raft.status();
  return {
    NodeId: raft.id,
    Role: role,
    Term: term,
    LeaderHint: leader + 1,
    Version: reports.version,
    ClockMs: Date.now(),
    ProcessId: process.pid,
    Voters: getVoterIds(raft.members),
    ClusterId: raft.committedMembers.clusterId ?? "",
    Application: reports.application,
    Embedded: reports.isEmbedded,
  };
}

export function fullStatus(parts: ReplicaParts, reports: NodeReports): Reply {
  const { raft, persister, checks } = parts;
  const state = raft.status();
  const {
    certificateExpiresAtMs,
    caExpiresAtMs,
    insecure,
    usesSecret = false,
  } = reports.security();
  const { directory, freeBytes, isLow } = persister.space;
  return {
    ...briefStatus(parts, reports),
    ...reports.describeState(),
    CommitIndex: state.commitIndex,
    LastApplied: parts.state.lastCompleted,
    LastLogIndex: state.lastLogIndex,
    SnapshotIndex: state.snapshotIndex,
    SnapshotBytes: Math.round(parts.state.machine.getSnapshotBytes("full")),
    UptimeMs: Math.ceil(parts.environment.now() - reports.startedMs),
    LogBytes: persister.logBytes,
    LogSyncs: persister.logSyncs,
    // `freeBytes` is Infinity if the free space is unknown.
    DiskFreeBytes: Number.isFinite(freeBytes) ? freeBytes : 0,
    DiskIsLow: isLow,
    ClusterVersion: raft.clusterVersion,
    KnownVersion: raft.knownVersion,
    CertificateExpiresAtMs: certificateExpiresAtMs,
    CaExpiresAtMs: caExpiresAtMs,
    Insecure: insecure,
    UsesSecret: usesSecret,
    DifferingNodes: [...checks.differing],
    Directory: path.resolve(directory),
    Load: reports.load(),
    WaitingFor: reports.waitingFor(),
    Loading: parts.state.loading,
    Joining: raft.isJoining,
    Peers: state.followers.map((follower) => ({
      NodeId: follower.id,
      MatchIndex: follower.matchIndex,
      NextIndex: follower.nextIndex,
      State: follower.joining ? "joining" : follower.state,
      Reachable: raft.isResponsive(follower),
    })),
  };
}
