import { randomBytes } from "node:crypto";
import { noBytes } from "../../lib/bytes.js";
import type { Logger } from "../../lib/logger.js";
import { NodeHelloCodec, type raftRpcProctoc } from "../../proto/index.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import type { Raft } from "../raft.js";
import type { ClusterKey } from "./clusterKey.js";
import type { Introduction, PeerDirectory } from "./peerDirectory.js";

export type NodeHello = raftRpcProctoc.NodeHello;

export const protocolVersion = 1;
export const randomBytesCount = 32;

export interface NodeHandshakeOptions {
  /** A function is called for each handshake, so that the key can change. */
  readonly key: ClusterKey | (() => ClusterKey);
  /** Tells which nodes are members, and learns what other nodes know. Default: every node with the key is one. */
  readonly book?: PeerDirectory | undefined;
  /** This node's id; -1 if it is no member yet. */
  readonly me: number;
  /** `WalPersister.storageId`. */
  readonly nodeId: Uint8Array;
  /** The version of this software, for the logs of the other nodes. */
  readonly version?: string;
  /** Learns of other nodes, and tells which version of the cluster a program must know. */
  readonly raft?: Pick<Raft, "clusterVersion" | "knownVersion" | "memberKnows" | "nodeConnected">;
  /** Learns how much data the other nodes can hold. */
  readonly dataLimit?: {
    readonly maxOwnBytes: number;
    memberHas(member: number, maxBytes: number): void;
  };
  readonly log?: Logger;
}

export const noIntroduction: Introduction = { Addresses: [], Members: noBytes };

export function keyOf({ key }: NodeHandshakeOptions): ClusterKey {
  return typeof key === "function" ? key() : key;
}

export function knownVersionOf({ KnownVersion }: NodeHello): number {
  return Math.max(1, KnownVersion);
}

/** Says why the other node's program must not take part in the cluster, or returns null. */
export function checkVersion(
  who: "client" | "server",
  hello: NodeHello,
  { raft }: NodeHandshakeOptions,
): string | null {
  const known = knownVersionOf(hello);
  const version = raft?.clusterVersion ?? 1;
  if (known >= version) return null;
  return `the cluster has version ${version}, and the ${who}'s program knows only ${known}: install a newer one there`;
}

export function encodeHello(
  options: NodeHandshakeOptions,
  key: ClusterKey,
  keyId?: Uint8Array,
): Uint8Array {
  const { me, nodeId, version, raft, dataLimit } = options;
  const writer = new ByteWriter();
  const hello = {
    Protocol: protocolVersion,
    ClusterId: key.clusterId,
    NodeId: nodeId,
    Member: me + 1,
    Random: randomBytes(randomBytesCount),
    Version: version ?? "",
    KeyId: keyId ?? noBytes,
    // Without the field, the hello is the same as that of older programs.
    ...(raft !== undefined && raft.knownVersion > 1 && { KnownVersion: raft.knownVersion }),
    ...(dataLimit !== undefined && { MaxDataBytes: dataLimit.maxOwnBytes }),
  };
  NodeHelloCodec.encode(hello, writer);
  return writer.finish();
}
