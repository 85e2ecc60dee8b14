import { RpcError, type RpcStatus } from "../rpc/status.js";

/** Why a node is not accepted by a peer or a client, or has no cluster yet. These values are sent on the wire. */
export type ProblemReason =
  | "wrongCluster"
  | "noCluster"
  | "wrongApplication"
  | "wrongMemberKey"
  | "wrongCertificate"
  | "forgedMemberFile"
  | "revoked"
  | "configMismatch"
  | "versionMismatch"
  | "duplicateCertificate"
  | "migrating"
  | "notMember"
  | "awaitingFounders"
  | "awaitingAdmission";

/** Code branches on `reason`. `message` is for people, and may change in any release. */
export interface Problem {
  readonly reason: ProblemReason;
  readonly message: string;
  /** `node` for "noCluster". `theirs` and `ours`, two cluster IDs, for "wrongCluster" between nodes. */
  readonly context?: Readonly<Record<string, string>>;
}

export function toRpcError(status: RpcStatus, { message, ...info }: Problem): RpcError {
  return new RpcError(status, message, info);
}
