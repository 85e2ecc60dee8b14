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
import type { Problem } from "../../proto/problem.js";
import { dateNow } from "../../lib/timers.js";

type Reply = mprpc.maintenance.v1.StatusReply.$Properties;

export type StatusParts = Pick<
  ReplicaParts,
  "raft" | "persister" | "environment" | "state" | "checks" | "access"
>;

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
  /** Returns why the node does not belong to a cluster yet: see `StatusReply.waitingFor`. */
  readonly waitingFor: () => Problem | undefined;
  /** See `StatusReply.splitBrain`. */
  readonly splitBrain: () => string | undefined;
  /** Returns recent load metrics, or null if load is not being measured. */
  readonly load: () => LoadReport | null;
  /** Returns the fields that describe the state and its backups. */
  readonly describeState: () => Reply;
}

export function redactStatus(status: Reply, detail: StatusDetail): Reply {
  if (detail === "brief")
    return Object.fromEntries(briefFields.map((name) => [name, status[name]]));
  if (detail === "admin" || !status.load) return status;
  return { ...status, load: { ...status.load, clients: [], stalledWatcherPeer: "" } };
}

/** Builds the `Status` reply. */
export async function statusReply(
  parts: StatusParts,
  reports: NodeReports,
  controller: MprpcController,
  { probePeers, forwardTo }: mprpc.maintenance.v1.StatusRequest,
): Promise<Reply> {
  const { principal } = controller.origin;
  if (typeof forwardTo === "number") {
    if (principal?.privileged === true) return requestStatus(parts.raft, forwardTo);
    throw new RpcError(RpcStatus.PERMISSION_DENIED, "only members may set forwardTo");
  }
  const detail = parts.access.getUserForStatus(controller.origin).statusDetail;
  if (detail === "brief") return briefStatus(parts, reports);
  const links = probePeers ? await probeLinks(parts.raft) : [];
  return redactStatus({ ...fullStatus(parts, reports), links }, detail);
}

function briefStatus({ raft }: StatusParts, reports: NodeReports): Reply {
  const { role, term } = raft.status();
  return {
    nodeId: raft.id,
    role,
    term,
    leaderId: raft.leaderId ?? null,
    version: reports.version,
    clockMs: dateNow(),
    processId: process.pid,
    voters: getVoterIds(raft.members),
    clusterId: raft.committedMembers.clusterId ?? "",
    application: reports.application,
    embedded: reports.isEmbedded,
  };
}

export function fullStatus(parts: StatusParts, reports: NodeReports): Reply {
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
    commitIndex: state.commitIndex,
    lastApplied: parts.state.lastCompleted,
    lastLogIndex: state.lastLogIndex,
    snapshotIndex: state.snapshotIndex,
    snapshotBytes: Math.round(parts.state.machine.getSnapshotBytes("full")),
    uptimeMs: Math.ceil(parts.environment.now() - reports.startedMs),
    logBytes: persister.logBytes,
    logSyncs: persister.logSyncs,
    // `freeBytes` is Infinity if the free space is unknown.
    diskFreeBytes: Number.isFinite(freeBytes) ? freeBytes : 0,
    diskIsLow: isLow,
    clusterVersion: raft.clusterVersion,
    knownVersion: raft.knownVersion,
    certificateExpiresAtMs,
    caExpiresAtMs,
    insecure,
    usesSecret,
    differingNodes: [...checks.differing],
    directory: path.resolve(directory),
    load: reports.load(),
    waitingFor: reports.waitingFor()?.message ?? "",
    waitingReason: reports.waitingFor()?.reason ?? "",
    splitBrain: reports.splitBrain() ?? "",
    loading: parts.state.loading,
    joining: raft.isJoining,
    peers: state.followers.map((follower) => ({
      nodeId: follower.id,
      matchIndex: follower.matchIndex,
      nextIndex: follower.nextIndex,
      state: follower.joining ? "joining" : follower.state,
      reachable: raft.isResponsive(follower),
    })),
  };
}
