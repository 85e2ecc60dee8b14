import { randomBytes } from "node:crypto";
import { noBytes } from "../../lib/bytes.js";
import type { Logger } from "../../lib/logger.js";
import { NodeHelloCodec, type raftRpcProctoc } from "../../proto/index.js";
import { encodeMessage } from "../../rpc/protobuf/byteWriter.js";
import type { Raft } from "../raft.js";
import type { ClusterKey } from "./clusterKey.js";
import type { Introduction, PeerDirectory } from "./peerDirectory.js";

export type NodeHello = raftRpcProctoc.NodeHello;

export const protocolVersion = 2;
export const randomBytesCount = 32;

export interface NodeHandshakeOptions {
  /** If a function, it is called for each handshake, which allows key rotation. */
  readonly key: ClusterKey | (() => ClusterKey);
  /** Tracks membership and receives updates from peers. By default, any node with the key is a member. */
  readonly directory?: PeerDirectory | undefined;
  /** This node's ID, or -1 if it is not a member yet. */
  readonly me: number;
  /** `WalPersister.storageId`. */
  readonly nodeId: Uint8Array;
  /** The software version, which peers include in their logs. */
  readonly version?: string;
  /** Receives peer connection events and provides the cluster version that peers must support. */
  readonly raft?: Pick<
    Raft,
    "clusterVersion" | "knownVersion" | "setSupportedVersion" | "nodeConnected"
  >;
  /** Exchanges storage limits with peers. */
  readonly dataLimit?: {
    readonly maxOwnBytes: number;
    setMemberLimit(member: number, maxBytes: number): void;
  };
  readonly log?: Logger;
}

export const noIntroduction: Introduction = { Addresses: [], Members: noBytes };

export function getClusterKey({ key }: NodeHandshakeOptions): ClusterKey {
  return typeof key === "function" ? key() : key;
}

/** Returns an error message if the peer's binary does not support the cluster version; otherwise null. */
export function checkVersion(
  who: "client" | "server",
  hello: NodeHello,
  { raft }: NodeHandshakeOptions,
): string | null {
  const known = hello.KnownVersion;
  const version = raft?.clusterVersion ?? 1;
  if (known >= version) return null;
  return `the cluster version is ${version}, but the ${who} supports only up to ${known}: upgrade its binary`;
}

export function encodeHello(
  options: NodeHandshakeOptions,
  key: ClusterKey,
  keyId?: Uint8Array,
): Uint8Array {
  const { me, nodeId, version, raft, dataLimit } = options;
  return encodeMessage(NodeHelloCodec, {
    Protocol: protocolVersion,
    ClusterId: key.clusterId,
    NodeId: nodeId,
    Member: me + 1,
    Random: randomBytes(randomBytesCount),
    Version: version ?? "",
    KeyId: keyId ?? noBytes,
    KnownVersion: raft?.knownVersion ?? 1,
    ...(dataLimit !== undefined && { MaxDataBytes: dataLimit.maxOwnBytes }),
  });
}
