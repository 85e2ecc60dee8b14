/** What nodes say about themselves, as plain objects: the messages of kvServerRPC.proto. */
import type { raftKVRpcProctoc } from "./index.js";

type Fields<Message> = {
  readonly [Name in Exclude<keyof Message, "$unknowns">]-?: NonNullable<Message[Name]>;
};

/** How far another node is, as the leader knows it. */
export type PeerStatus = Fields<raftKVRpcProctoc.PeerStatus.$Properties>;

type AllLoad = Fields<raftKVRpcProctoc.NodeLoad.$Properties>;

/** What a node has done in the last seconds. */
export type LoadStatus = Omit<AllLoad, "Stages" | "Clients"> & {
  readonly Stages: readonly Fields<raftKVRpcProctoc.StageTimes.$Properties>[];
  readonly Clients: readonly Fields<raftKVRpcProctoc.ClientLoad.$Properties>[];
};

type AllStatus = Fields<raftKVRpcProctoc.StatusReply.$Properties>;

/** What a node says about itself: the fields of `StatusReply` in kvServerRPC.proto. Check `isBrief` first. */
export type ServerStatus = Omit<
  AllStatus,
  "Peers" | "Links" | "Load" | "Voters" | "DifferingNodes"
> & {
  readonly Peers: readonly PeerStatus[];
  readonly Links: readonly Fields<raftKVRpcProctoc.LinkStatus.$Properties>[];
  /** Null when this client may not read everything. */
  readonly Load: LoadStatus | null;
  readonly Voters: readonly number[];
  readonly DifferingNodes: readonly number[];
};

export interface NodeStatus {
  /** The id of the member. Until the cluster has named its members: the position in the given list. */
  readonly id: number;
  /** `host:port`. */
  readonly address: string;
  readonly status: ServerStatus | null;
  /** Why `status` is null. */
  readonly problem: string | null;
  /** Set if a probe has found a C++ node, which has no status. "follower" includes candidates. */
  readonly cppRole?: "leader" | "follower";
  /** Absent if the node has not reported its time. */
  readonly clockOffset?: ClockOffset;
}

/** Bounds on how far a node's wall clock is ahead of the caller's. They are one round trip apart. */
export interface ClockOffset {
  readonly minMs: number;
  readonly maxMs: number;
}

/** Call this as soon as `status` has arrived. @param sentMs `Date.now()` when the request was sent. */
export function measureClock(
  status: ServerStatus | null,
  sentMs: number,
): Pick<NodeStatus, "clockOffset"> {
  if (!status?.ClockMs) return {};
  return { clockOffset: { minMs: status.ClockMs - Date.now(), maxMs: status.ClockMs - sentMs } };
}

/** Overrides the fields of a `NodeLoad` that identify clients, which only administrators may see. */
export const redactedClients = { Clients: [], StalledWatcherPeer: "" };

/** A node that has answered. */
export interface NodeAnswer {
  readonly id: number;
  readonly address: string;
  readonly status: ServerStatus;
}

/** The fields that a client gets without permission to read all keys. */
export const briefFields = [
  "NodeId",
  "Role",
  "Term",
  "LeaderHint",
  "Version",
  "ClockMs",
  "ProcessId",
] as const;

/**
 * Whether the node has sent only `briefFields`, because this client may not read all keys. The other fields then hold
 * protobuf defaults (0, "", false), which say nothing about the node.
 */
export function isBrief({ KnownVersion }: ServerStatus): boolean {
  return KnownVersion === 0;
}

/** The reply as a plain object. */
export function toStatus(reply: raftKVRpcProctoc.StatusReply): ServerStatus {
  return plain(reply) as ServerStatus;
}

/** A message as a plain object: fields that were not sent have their defaults on the prototype only. */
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
