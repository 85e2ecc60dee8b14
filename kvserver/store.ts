/**
 * The one interface through which front ends reach the key-value store. They translate requests and errors; validation,
 * permissions, limits, deadlines and forwarding happen behind it, in the same order for all of them.
 */

import type { RequestCallback, RequestError } from "../cluster/requestError.js";
import type {
  KeepAliveRequest,
  Outcome,
  ReadRequest,
  WatchRequest,
  WriteRequest,
} from "../proto/keyValue.js";
import type { Init, ReceivedBatch } from "../proto/keyValueCodecs.js";
import type { MprpcController } from "../rpc/mprpcController.js";
import type { MethodDescriptor, StreamSource } from "../rpc/service.js";
import type { EncodedResult, EntryFormat } from "./state/results.js";
import type { User } from "./state/users/users.js";
import type { WatchOptions } from "./watch/events.js";

export type { EncodedResult, EntryFormat };

export interface RequestOptions {
  /**
   * For clients that find the leader themselves: fail with `notLeader` instead of forwarding the request or waiting for
   * a leader, and with `leaderChanged` instead of proposing a write again.
   */
  readonly redirects?: boolean;
}

export interface ResultOptions extends RequestOptions {
  readonly format: EntryFormat;
  /** Lowers the setting `maxResultBytes`, for a front end whose replies are limited. */
  readonly maxResultBytes?: number;
  /** `range` only: truncate the results at this size and set `more`, instead of failing at `maxResultBytes`. */
  readonly maxPageBytes?: number;
  /** `readLeases`, and a `txn` that cannot write: serve the request from this node's state, however old. */
  readonly stale?: boolean;
  /** `range` only: leave the request out of the node's read rate, because the admin UI that shows the rate has sent it. */
  readonly isUncounted?: boolean;
}

export interface StoreReply {
  /** Unless it is `ok` or `comparedFalse`, nothing was changed. Never `wrongLeader`, and `denied` only in a batch. */
  readonly outcome: Outcome;
  /** The revision after a write, or that was read. With `compacted`, the oldest readable one. */
  readonly revision: number;
  /**
   * One result per executed operation. Empty if the request failed, or if none of its operations has a result. Null if
   * a write was applied but this node lacks the memory or the history to report its results.
   */
  readonly results: readonly EncodedResult[] | null;
  /** For a read with `maxAgeMs`: an upper bound on its staleness. Otherwise 0. */
  readonly ageMs: number;
}

/** The replies to the first writes of a batch. Or, if none was executed, an error for each write that was rejected. */
export type BatchReply =
  | { readonly replies: readonly StoreReply[] }
  | { readonly errors: readonly (RequestError | null)[] };

/** The rule for a call that is not about keys, such as a status query. */
export interface Authorization {
  /** For errors and the audit log. */
  readonly method: string;
  /** Whether an authenticated user may make the call. Administrators always may. */
  readonly allows: (user: User) => boolean;
  /**
   * How current the node's state must be. "linearizable" needs a quorum. "recent" is the same while the node has a
   * leader, and accepts any fully loaded state otherwise. "local" allows a call without waiting, once the node has
   * caught up after its start. Until then, and before it denies a call, it behaves like "recent".
   */
  readonly consistency: "local" | "recent" | "linearizable";
}

export interface LeaseQuery {
  /** Null for an entry per lease, in grant order and with only `lease` set. The user must be allowed to read their keys. */
  readonly id: Uint8Array | null;
  /** Adds an entry per key of lease `id`, unordered and with only `key` set. The user must be allowed to read all. */
  readonly withKeys: boolean;
}

export interface LeaseReply extends StoreReply {
  /** The TTL that the lease was granted with, or 0 if it does not exist. */
  readonly ttlMs: number;
}

export interface LeaseListingRequest {
  readonly maxLeases: number;
  readonly maxKeysPerLease: number;
  /** As in `ReadRequest`. */
  readonly stale: boolean;
}

export interface LeaseInfo {
  readonly id: Uint8Array;
  /** Empty if the lease was granted without authentication. */
  readonly owner: string;
  readonly ttlMs: number;
  /** The remaining lifetime. On a follower, it is an estimate. */
  readonly leftMs: number;
  /** Unordered, and only those that the caller may read. */
  readonly keys: readonly Uint8Array[];
}

export interface LeaseListing {
  /** Oldest first. */
  readonly leases: readonly LeaseInfo[];
  /** A lower bound on the caller's leases that exceeded a limit; exact for an administrator. */
  readonly omittedCount: number;
}

export interface SessionReply {
  readonly outcome: Outcome;
  /** The leader's system clock when it logged the request, or 0 if it is unknown. */
  readonly leaderTimeMs: number;
}

/** This node's applied state, which may lag behind the leader's. */
export interface StoreStatus {
  /** The revision of the last compaction, or 0. */
  readonly compactedRevision: number;
  /** The oldest readable revision. */
  readonly oldestRevision: number;
  /** The size that counts toward `maxDataBytes`. */
  readonly dataBytes: number;
  readonly historyBytes: number;
  readonly isAuthEnabled: boolean;
  /** Incremented by each change to users or roles. */
  readonly accessRevision: number;
}

/**
 * Every method works on any node. The controller supplies the principal, in its `origin`, and cancellation, which
 * includes the client's deadline. It is never failed by the store, so it can be used for several calls. No call waits
 * for the cluster for longer than `requestTimeoutMs`, plus the time to replicate its bytes if it is a write in a session.
 */
export interface Store {
  /** The latest revision that this node has applied, or 0 while it is loading its state. */
  readonly revision: number;
  /** Identifies the history that revisions refer to. A restore starts a new one. */
  readonly historyId: Uint8Array;

  /** Checks no permissions. */
  getStatus(): StoreStatus;

  /** Calls `done` with null if the caller may proceed. */
  authorize(rule: Authorization, controller: MprpcController, done: RequestCallback<null>): void;

  /**
   * Executes a transaction atomically. One that can write becomes one log entry and is applied at most once, even
   * without a session. The callback runs when this node has applied it.
   */
  txn(
    request: Init<WriteRequest>,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<StoreReply>,
  ): void;

  /** Like `txn`, for several writes of one session. See `WriteBatch` in proto/keyValue.proto. */
  batch(
    request: ReceivedBatch,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<BatchReply>,
  ): void;

  /** Reads ranges at one revision. Without reads it is a read barrier, which any authenticated user may call. */
  range(
    request: ReadRequest,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<StoreReply>,
  ): void;

  /**
   * Opens a watch on this node. It sends `EncodedReply` messages; `readEvents` decodes those of a native watch.
   * @throws RequestError if the request is invalid or denied.
   */
  watch(request: WatchRequest, controller: MprpcController, options?: WatchOptions): StreamSource;

  /** Calls `report` once all `watches` have sent their events up to the same, recent revision. Returns a function that cancels this. */
  requestWatchProgress(
    watches: Iterable<StreamSource>,
    report: (revision: number) => void,
  ): () => void;

  /** Renews leases. The reply is `KeepAliveReply.ttlMs`. */
  keepAlive(
    request: KeepAliveRequest,
    controller: MprpcController,
    options: RequestOptions,
    done: RequestCallback<readonly number[]>,
  ): void;

  /** Opens a session, whose writes are deduplicated by request ID. Idempotent. */
  openSession(
    clientId: Uint8Array,
    controller: MprpcController,
    options: RequestOptions,
    done: RequestCallback<SessionReply>,
  ): void;

  /** Reads one lease or lists them all. The reply has one result. */
  readLeases(
    query: LeaseQuery,
    controller: MprpcController,
    options: ResultOptions,
    done: RequestCallback<LeaseReply>,
  ): void;

  /**
   * Describes the caller's oldest leases in one short step, for polling. An administrator gets those of all users.
   * The admin UI calls this, so it is left out of the node's read rate.
   */
  describeLeases(
    query: LeaseListingRequest,
    controller: MprpcController,
    done: RequestCallback<LeaseListing>,
  ): void;

  /**
   * Calls an idempotent unary method of the leader's other services, such as `Access` and `Cluster`, as the controller's
   * principal. It is retried until a leader responds.
   */
  callLeader<Req, Res>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    controller: MprpcController,
    done: RequestCallback<Res>,
  ): void;
}
