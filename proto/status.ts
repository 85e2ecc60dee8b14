/** Plain-object types for the status messages in maintenance.proto. */
import type { mprpc } from "./index.js";

type Fields<Message> = {
  readonly [Name in Exclude<keyof Message, "$unknowns">]-?: NonNullable<Message[Name]>;
};

/** A follower's replication progress, as tracked by the leader. */
export type PeerStatus = Fields<mprpc.maintenance.v1.PeerStatus.$Properties>;

type AllLoad = Fields<mprpc.maintenance.v1.NodeLoad.$Properties>;

/** A node's load metrics over the last few seconds. */
export type LoadStatus = Omit<AllLoad, "Stages" | "Clients"> & {
  readonly Stages: readonly Fields<mprpc.maintenance.v1.StageTimes.$Properties>[];
  readonly Clients: readonly Fields<mprpc.maintenance.v1.ClientLoad.$Properties>[];
};

type AllStatus = Fields<mprpc.maintenance.v1.StatusReply.$Properties>;

/** A node's status: the fields of `StatusReply` in maintenance.proto. Check `isBrief` before using them. */
export type ServerStatus = Omit<
  AllStatus,
  "Peers" | "Links" | "Load" | "Voters" | "DifferingNodes"
> & {
  readonly Peers: readonly PeerStatus[];
  readonly Links: readonly Fields<mprpc.maintenance.v1.LinkStatus.$Properties>[];
  /** Null if the client lacks read permission on all keys. */
  readonly Load: LoadStatus | null;
  readonly Voters: readonly number[];
  readonly DifferingNodes: readonly number[];
};

export interface NodeStatus {
  /** The member ID, or the index among the configured addresses until the member list has been fetched. */
  readonly id: number;
  /** `host:port`. */
  readonly address: string;
  readonly status: ServerStatus | null;
  /** The error message if `status` is null. */
  readonly problem: string | null;
  /** Set if a probe identified a C++ node, which has no Status method. "follower" includes candidates. */
  readonly cppRole?: "leader" | "follower";
  /** Absent if the node has not reported its time. */
  readonly clockOffset?: ClockOffset;
}

/** Bounds on a node's clock skew relative to the caller (positive if ahead). They differ by the round-trip time. */
export interface ClockOffset {
  readonly minMs: number;
  readonly maxMs: number;
}

/** Estimates the clock offset. Call it as soon as `status` arrives. @param sentMs `Date.now()` at send time. */
export function measureClock(
  status: ServerStatus | null,
  sentMs: number,
): Pick<NodeStatus, "clockOffset"> {
  if (!status?.ClockMs) return {};
  return { clockOffset: { minMs: status.ClockMs - Date.now(), maxMs: status.ClockMs - sentMs } };
}

/** A node that responded to a Status request. */
export interface NodeStatusReply {
  readonly id: number;
  readonly address: string;
  readonly status: ServerStatus;
}

/** The status fields visible to clients that lack read permission on all keys. */
export const briefFields = [
  "NodeId",
  "Role",
  "Term",
  "LeaderHint",
  "Version",
  "ClockMs",
  "ProcessId",
  "Voters",
  "ClusterId",
  "Application",
  "Embedded",
] as const;

/**
 * Returns true if the status has only `briefFields`, because the client lacks read permission on all keys. The other
 * fields then hold meaningless protobuf defaults (0, "", false).
 */
export function isBrief({ KnownVersion }: ServerStatus): boolean {
  return KnownVersion === 0;
}

/** The start of `Application` for a custom state machine. The store's name has no colon. */
export const customPrefix = "custom:";

/** Returns the name of the custom state machine that a node runs, or null for the key-value store. */
export function getStateMachineName(application: string): string | null {
  return application.startsWith(customPrefix) ? application.slice(customPrefix.length) : null;
}

/** How a cluster is run, which determines the figures and the advice that apply to it. */
export interface Deployment {
  /** Null for the key-value store, and if no node has responded. */
  readonly stateMachine: string | null;
  readonly isEmbedded: boolean;
}

export function getDeployment(nodes: readonly Pick<NodeStatus, "status">[]): Deployment {
  const application = nodes.find(({ status }) => status !== null)?.status?.Application ?? "";
  const isEmbedded = nodes.some(({ status }) => status?.Embedded);
  return { stateMachine: getStateMachineName(application), isEmbedded };
}

/** Converts the reply to a plain object. */
export function toStatus(reply: mprpc.maintenance.v1.StatusReply): ServerStatus {
  return plain(reply) as ServerStatus;
}

/** Deep-copies a message into a plain object, including the default values that exist only on its prototype. */
function plain(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(plain);
  if (typeof value !== "object" || value === null) return value;
  const fields: Record<string, unknown> = {};
  for (const name in value) {
    const field: unknown = Reflect.get(value, name);
    if (typeof field !== "function") fields[name] = plain(field);
  }
  return fields;
}
