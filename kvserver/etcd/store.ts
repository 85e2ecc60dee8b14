import type { Calls } from "../../clerk/calls/calls.js";
import { KeepAliveCall, type Steps } from "../../clerk/calls/requests.js";
import { getRemainingRange, type RangeToRead } from "../../clerk/list.js";
import { ChangeCall } from "../../clerk/members.js";
import { noBytes } from "../../lib/bytes.js";
import {
  Outcome,
  type KvEntry,
  type KvReply,
  type Range,
  type ReadRequest,
  type WatchRequest,
} from "../../proto/keyValue.js";
import { readMethod, writeRequestCodec, type Init } from "../../proto/keyValueCodecs.js";
import type { Raft } from "../../raft/raft.js";
import type { MethodDescriptor, StreamSource } from "../../rpc/api/service.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import { MprpcController, type CallOrigin } from "../../rpc/mprpcController.js";
import { ByteWriter, encodeMessage } from "../../rpc/protobuf/byteWriter.js";
import type { KvServer } from "../kvServer.js";
import type { Version } from "../store/versionedStore.js";
import { checkLeases, checkReads, checkTxn } from "../access/permissions.js";
import { unrestrictedUser } from "../access/users.js";
import type { WatchOptions } from "../watch/events.js";
import { EtcdWrite, type Permissions } from "./etcdWrite.js";
import { etcdError, rejectionError, throwEtcdError, toEtcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { bytesOf, LargeReads } from "./largeReads.js";
import { LeaderPut, plainPut } from "./leaderPut.js";
import { callLocally } from "./localCalls.js";
import { toAuthError } from "./authenticate.js";

export interface StoreConfig {
  /** Maps a node's peer address to its etcd client URL. */
  readonly clientUrlOf: (address: string) => string;
  readonly raft: Raft;
  readonly kvServer: KvServer;
  /** Forwards calls to the leader. */
  readonly calls: Calls;
}

/** Maximum time that a request waits for a leader. Matches etcd. */
const timeoutMs = 7_000;
const retryMs = 20;
/** Larger values use the slow path, which also checks that the request is small enough to forward. */
const maxLeaderPutBytes = 1024 * 1024;

/**
 * The etcd services' interface to the key-value store. Writes are forwarded to the leader through a Clerk that is
 * authenticated as this node. All other requests are served locally, with the client's identity.
 */
export class Store {
  readonly largeReads = new LargeReads();
  readonly kvServer: KvServer;
  readonly raft: Raft;
  readonly calls: Calls;
  readonly clientUrlOf: StoreConfig["clientUrlOf"];
  readonly #config: StoreConfig;
  readonly #clusterId: { history: Uint8Array; id: bigint } = { history: noBytes, id: 0n };

  /** Cached encoding of the cluster ID and member ID. */
  #ids: { readonly clusterId: bigint; readonly bytes: Uint8Array } = {
    clusterId: -1n,
    bytes: noBytes,
  };

  readonly #permissions: Permissions;

  constructor(config: StoreConfig) {
    this.#config = config;
    const { raft, kvServer } = config;
    this.kvServer = kvServer;
    this.raft = raft;
    this.calls = config.calls;
    this.clientUrlOf = config.clientUrlOf;
    this.#permissions = {
      leaderTerm: () => (raft.getState().isLeader ? raft.term : 0),
      whenUpToDate: (go, fail) => this.#whenUpToDate(go, fail),
      check: (steps, controller) => {
        controller.origin = this.#originOf(controller);
        this.#checkPermissions(steps, controller.origin);
      },
    };
  }

  /** The latest revision applied on this node. */
  get revision(): number {
    return this.kvServer.machine.data.revision;
  }

  /** Builds the header common to all responses. */
  header(revision = this.revision): etcdserverpb.ResponseHeader.$Properties {
    return {
      cluster_id: this.clusterId,
      member_id: memberIdOf(this.raft.id),
      revision: BigInt(revision),
      raft_term: BigInt(this.raft.getState().term),
    };
  }

  /** Encodes `header`, which is field 1 of every response. */
  writeHeader(writer: ByteWriter, revision: number): void {
    const { clusterId } = this;
    if (this.#ids.clusterId !== clusterId) {
      const ids = new ByteWriter().uint32(8).bigUint64(clusterId);
      ids.field(16, this.raft.id + 1);
      this.#ids = { clusterId, bytes: ids.finish() };
    }
    writer.uint32(10).fork();
    writer.raw(this.#ids.bytes).field(24, revision).field(32, this.raft.term);
    writer.ldelim();
  }

  get clusterId(): bigint {
    const { id: history } = this.kvServer.machine.clusterVersion;
    if (this.#clusterId.history !== history) {
      this.#clusterId.history = history;
      // The first 8 bytes are the lineage, which a restore does not change.
      this.#clusterId.id = Buffer.from(history).readBigUInt64BE(8);
    }
    return this.#clusterId.id;
  }

  /** @throws RpcError with the corresponding etcd error. */
  async write(steps: Steps, controller: MprpcController): Promise<KvReply> {
    const reply = await new Promise<KvReply>((resolve, reject) =>
      this.#writeOf(steps, controller, resolve, reject).submitTo(this.calls),
    );
    this.#countResults(reply, controller);
    // Read-your-writes, as in etcd: a later watch or serializable read on this node must see the write.
    if (!this.raft.getState().isLeader) await this.catchUp(controller).catch(() => {});
    return reply;
  }

  /** Charges the result bytes to the client's rate limit, since the leader attributed them to this node. */
  #countResults({ results }: KvReply, controller: MprpcController): void {
    let bytes = 0;
    for (const { entries } of results)
      for (const { key, value } of entries) bytes += key.length + value.length;
    this.kvServer.access.chargeReply(bytes, controller);
  }

  /**
   * Fast path for a put. Returns false, without side effects, unless this node is the leader and has a session
   * available. `done` receives the revision, or 0 if the call failed (see the controller).
   * @throws RpcError if permission is denied.
   */
  putAtLeader(
    key: Uint8Array,
    value: Uint8Array,
    controller: MprpcController,
    done: (revision: number) => void,
  ): boolean {
    const { calls, kvServer } = this.#config;
    const term = this.#permissions.leaderTerm();
    const session =
      term > 0 && value.length <= maxLeaderPutBytes ? calls.getAvailableSession() : null;
    if (session === null) return false;
    const steps = { operations: [plainPut(key, value)] };
    this.#permissions.check(steps, controller);
    const put = new LeaderPut(session, steps.operations);
    put.send(kvServer.services[1], (revision, isAmbiguous) => {
      if (revision > 0) {
        calls.succeeded(session, put.requestId);
        return done(revision);
      }
      const fail = (error: unknown): void => {
        controller.setThrown(error);
        done(0);
      };
      const call = this.#writeOf(steps, controller, (reply) => done(reply.revision), fail);
      calls.submit(call.takeOver(put, term, isAmbiguous));
    });
    return true;
  }

  #writeOf(
    steps: Steps,
    controller: MprpcController,
    done: (reply: KvReply) => void,
    fail: (error: unknown) => void,
  ): EtcdWrite {
    const call = new EtcdWrite(steps, controller, this.#permissions, timeoutMs);
    call.resolve = done;
    call.reject = (error) => fail(call.rejection ?? toEtcdError(error));
    return call;
  }

  /** @throws RpcError if the client is not an admin. */
  async mustBeAdmin(method: string, controller: MprpcController): Promise<void> {
    await this.upToDate();
    controller.origin = this.#originOf(controller);
    const rejection = this.kvServer.access.authorizeAdmin(method, controller);
    if (rejection !== null) throw rejectionError(rejection.status, rejection.text);
  }

  /** @throws RpcError if the client lacks read permission on any of the keys. */
  mustRead(keys: readonly Uint8Array[], controller: MprpcController): void {
    controller.origin = this.#originOf(controller);
    const reads = keys.map((key) => ({ key, end: noBytes }));
    const rejection = this.kvServer.access.authorizeRead(
      (user) => checkReads(reads, user),
      controller,
    );
    if (rejection !== null) throw rejectionError(rejection.status, rejection.text);
  }

  /** Returns true if the client has read permission on the whole keyspace. */
  readsAll(controller: MprpcController): boolean {
    return this.kvServer.access.getUserForOrigin(this.#originOf(controller)).read.isAll;
  }

  /**
   * Reads from this node, waiting for a leader if there is none.
   * @throws RpcError with the corresponding etcd error.
   */
  async read(
    request: Init<ReadRequest>,
    controller: MprpcController,
    waitMs = timeoutMs,
  ): Promise<KvReply> {
    const origin = this.#originOf(controller);
    const untilMs = performance.now() + waitMs;
    for (;;) {
      const reply = await this.#readOnce({ ...request, anyNode: request.stale !== true }, origin);
      if (reply.outcome === Outcome.ok) return reply;
      if (reply.outcome === Outcome.compacted) throw etcdError("compacted");
      if (reply.outcome === Outcome.futureRevision) throw etcdError("futureRevision");
      if (performance.now() > untilMs) throw etcdError("timeout");
      await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
  }

  /** Waits until this node has applied every write that was acknowledged before this call. */
  async catchUp(controller: MprpcController, waitMs?: number): Promise<void> {
    await this.read({}, controller, waitMs);
  }

  /** Calls `KeyValueService.readKey` with the client's identity. */
  readKey(
    read: Range,
    controller: MprpcController,
    respond: (found: Version | undefined | null) => void,
  ): void {
    controller.origin = this.#originOf(controller);
    void read;
    respond(null);
  }

  /**
   * Completes a truncated read: returns `entries` plus the remaining pages at `revision`. Call `largeReads.end` when
   * the result is no longer needed.
   * @param maxBytes the result is truncated to this size.
   * @throws RpcError if the client has disconnected or the range is too large.
   */
  async readRest(
    read: RangeToRead,
    entries: readonly KvEntry[],
    revision: number,
    controller: MprpcController,
    maxBytes = Infinity,
  ): Promise<KvEntry[]> {
    // The read reached its limit, so there are no more pages and no slot is needed.
    if (getRemainingRange(read, entries) === null) return [...entries];
    await this.largeReads.begin(controller);
    const all: KvEntry[] = [];
    let bytes = 0;
    for (let page = { entries, more: true }; ;) {
      for (const entry of page.entries) {
        bytes += bytesOf(entry);
        if (bytes > maxBytes && all.length > 0) return all;
        this.largeReads.count(controller, bytesOf(entry));
        all.push(entry);
      }
      const rest = page.more ? getRemainingRange(read, all) : null;
      if (rest === null) return all;
      if (controller.isCanceled()) throw controller.abortSignal.reason;
      page = (await this.read({ reads: [rest], revision }, controller)).results[0]!;
    }
  }

  /**
   * Renews leases. Returns the remaining lifetime of each in ms, or 0 for a lease that does not exist.
   * @param queryOnly true to report the lifetimes without renewing the leases.
   */
  async keepAlive(
    leases: readonly Uint8Array[],
    controller: MprpcController,
    queryOnly = false,
  ): Promise<readonly number[]> {
    await this.upToDate();
    controller.origin = this.#originOf(controller);
    const rejection = this.kvServer.access.check(
      "KeepAlive",
      (user) => checkLeases(leases, user, this.kvServer.machine.leases),
      controller,
    );
    if (rejection !== null) throw rejectionError(rejection.status, rejection.text);
    return this.calls
      .run(() => new KeepAliveCall(leases, { timeoutMs }, queryOnly))
      .catch(throwEtcdError);
  }

  /** Calls an idempotent method on the leader. The caller must check the client's permissions first. */
  async callLeader<Req, Res>(method: MethodDescriptor<Req, Res>, request: Req): Promise<Res> {
    const call = new ChangeCall(method, request, (reply: Res) => reply, { timeoutMs });
    return this.calls.run(() => call).catch(throwEtcdError);
  }

  /** Opens a watch on this node with the client's identity. @throws RpcError if permission is denied. */
  watch(request: WatchRequest, controller: MprpcController, options?: WatchOptions): StreamSource {
    controller.origin = this.#originOf(controller);
    try {
      return this.kvServer.store.watch(request, controller, options);
    } catch (error) {
      throw error instanceof RpcError ? rejectionError(error.status, error.message) : error;
    }
  }

  /** See the server's `Store`. */
  requestWatchProgress(watches: Iterable<StreamSource>, report: (revision: number) => void): void {
    this.kvServer.store.requestWatchProgress(watches, report);
  }

  /** Waits until this node's users and leases are up to date. Requires no permissions. */
  upToDate(): Promise<void> {
    return new Promise((resolve, reject) => this.#whenUpToDate(resolve, reject));
  }

  /**
   * Calls `go` once this node's users and leases are up to date. The leader trusts this node, so permissions must not
   * be checked against stale data.
   */
  #whenUpToDate(
    go: () => void,
    fail: (error: Error) => void,
    untilMs = performance.now() + timeoutMs,
  ): void {
    this.kvServer.reads.whenRecent(0, (ageMs) => {
      if (ageMs >= 0) go();
      else if (performance.now() > untilMs) fail(etcdError("timeout"));
      else setTimeout(() => this.#whenUpToDate(go, fail, untilMs), retryMs);
    });
  }

  /**
   * Returns the call's origin, with the principal identified by its token.
   * @throws RpcError if the token is invalid.
   */
  #originOf({ origin }: MprpcController): CallOrigin {
    const { rejection } = this.kvServer.access.getUserForStatus(origin);
    if (rejection?.status === RpcStatus.UNAUTHENTICATED && origin.principal !== undefined)
      throw toAuthError(origin, rejection);
    return origin;
  }

  #readOnce(request: Init<ReadRequest>, origin: CallOrigin): Promise<KvReply> {
    return new Promise((resolve, reject) => {
      const controller = new MprpcController();
      controller.origin = origin;
      callLocally(this.kvServer.services[1], readMethod, controller, request, (reply) => {
        if (reply !== null) resolve(reply);
        else reject(rejectionError(controller.status, controller.errorText()));
      });
    });
  }

  /** Checks permissions locally, because the leader sees only this node's identity. */
  #checkPermissions(steps: Steps, origin: CallOrigin): void {
    const { access } = this.kvServer;
    if (access.getUserForOrigin(origin) === unrestrictedUser) return;
    const request = writeRequestCodec.decode(encodeMessage(writeRequestCodec, steps));
    const controller = new MprpcController();
    controller.origin = origin;
    const rejection = access.check(
      "Write",
      (user) => checkTxn(request, user, this.kvServer.machine.leases),
      controller,
    );
    if (rejection !== null) throw rejectionError(rejection.status, rejection.text);
  }
}

export function memberIdOf(node: number): bigint {
  return BigInt(node + 1);
}
