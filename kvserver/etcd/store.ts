import type { Calls } from "../../clerk/calls/calls.js";
import { KeepAliveCall, type Steps } from "../../clerk/calls/requests.js";
import { restOf, type RangeToRead } from "../../clerk/list.js";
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
import {
  readMethod,
  watchMethod,
  watchRequestCodec,
  writeRequestCodec,
  type Init,
} from "../../proto/keyValueCodecs.js";
import type { Raft } from "../../raft/raft.js";
import type { MethodDescriptor, StreamSource } from "../../rpc/api/service.js";
import { RpcError } from "../../rpc/api/status.js";
import { MprpcController, type CallOrigin } from "../../rpc/mprpcController.js";
import { ByteWriter } from "../../rpc/protobuf/byteWriter.js";
import type { KvServer } from "../kvServer.js";
import type { Version } from "../store/versionedStore.js";
import { everybody } from "../access/users.js";
import { EtcdWrite, type Rights } from "./etcdWrite.js";
import { Events } from "./events.js";
import { etcdError, refusalError, toEtcdError } from "./errors.js";
import type { etcdserverpb } from "./gen/messages.js";
import { bytesOf, LargeReads } from "./largeReads.js";
import { LeaderPut, plainPut } from "./leaderPut.js";
import { callLocally } from "./localCalls.js";
import type { Tokens } from "./tokens.js";

export interface StoreConfig {
  readonly tokens: Tokens;
  /** Where the node at this address offers etcd's API. */
  readonly clientUrlOf: (address: string) => string;
  readonly raft: Raft;
  readonly kvServer: KvServer;
  /** How many watches the node may have, on both its ports together, before it refuses those of etcd's clients. */
  readonly maxWatches: number;
  /** Reaches the leader from this node. */
  readonly calls: Calls;
}

/** As in etcd: how long a request may wait for a leader. */
const timeoutMs = 7_000;
const retryMs = 20;
/** A larger value takes the usual way, which also checks whether a request to another node could hold it. */
const maxLeaderPutBytes = 1024 * 1024;

/**
 * The key-value store, as the services of etcd's API use it. Writes go to the leader through a Clerk, whose user is
 * this node. Everything else is answered by this node, for the user of the client.
 */
export class Store {
  readonly events = new Events();
  readonly largeReads = new LargeReads();
  readonly #config: StoreConfig;
  readonly #clusterId: { history: Uint8Array; id: bigint } = { history: noBytes, id: 0n };

  /** The encoded ids of the cluster and of this node. */
  #ids: { readonly clusterId: bigint; readonly bytes: Uint8Array } = {
    clusterId: -1n,
    bytes: noBytes,
  };

  readonly #rights: Rights;

  constructor(config: StoreConfig) {
    this.#config = config;
    const { raft, kvServer } = config;
    this.#rights = {
      leaderTerm: () => (kvServer.leadsWithUsers ? raft.term : 0),
      whenUpToDate: (go, fail) => this.#whenUpToDate(go, fail),
      check: (steps, controller) => {
        controller.origin = this.#originOf(controller);
        this.#checkRights(steps, controller.origin);
      },
    };
  }

  get kvServer(): KvServer {
    return this.#config.kvServer;
  }

  get raft(): Raft {
    return this.#config.raft;
  }

  get calls(): Calls {
    return this.#config.calls;
  }

  get hasRoomForWatch(): boolean {
    return this.kvServer.watches.size < this.#config.maxWatches;
  }

  clientUrlOf(address: string): string {
    return this.#config.clientUrlOf(address);
  }

  /** The revision that this node has reached. */
  get revision(): number {
    return this.kvServer.machine.data.revision;
  }

  /** The part that all responses have. */
  header(revision = this.revision): etcdserverpb.ResponseHeader.$Properties {
    return {
      cluster_id: this.clusterId,
      member_id: memberIdOf(this.raft.id),
      revision: BigInt(revision),
      raft_term: BigInt(this.raft.getState().term),
    };
  }

  /** Writes the field `header`, which is the first one of all responses. */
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
      this.#clusterId.id = history.length < 8 ? 0n : Buffer.from(history).readBigUInt64BE();
    }
    return this.#clusterId.id;
  }

  /** @throws RpcError with the error that etcd has for it. */
  async write(steps: Steps, controller: MprpcController): Promise<KvReply> {
    const reply = await new Promise<KvReply>((resolve, reject) =>
      this.#writeOf(steps, controller, resolve, reject).submitTo(this.calls),
    );
    this.#countResults(reply, controller);
    // As with etcd, the next watch or serializable read at this node sees the write.
    if (!this.raft.getState().isLeader) await this.catchUp(controller).catch(() => {});
    return reply;
  }

  /** The leader has counted the results for this node, not for the limits of the client's user. */
  #countResults({ results }: KvReply, controller: MprpcController): void {
    let bytes = 0;
    for (const { entries } of results)
      for (const { key, value } of entries) bytes += key.length + value.length;
    this.kvServer.access.replied(bytes, controller);
  }

  /**
   * Puts a key with less work than `write`, if this node leads and has a session. Otherwise it returns false, and does
   * nothing. `done` gets the revision, or 0 when the controller has failed.
   * @throws RpcError if the client may not do this.
   */
  putAtLeader(
    key: Uint8Array,
    value: Uint8Array,
    controller: MprpcController,
    done: (revision: number) => void,
  ): boolean {
    const { calls, kvServer } = this.#config;
    const term = this.#rights.leaderTerm();
    const session = term > 0 && value.length <= maxLeaderPutBytes ? calls.sessionWithRoom() : null;
    if (session === null) return false;
    const steps = { operations: [plainPut(key, value)] };
    this.#rights.check(steps, controller);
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
    const call = new EtcdWrite(steps, controller, this.#rights, timeoutMs);
    call.resolve = done;
    call.reject = (error) => fail(call.refusal ?? toEtcdError(error));
    return call;
  }

  /** @throws RpcError if the client's user is no administrator. */
  async mustBeAdmin(method: string, controller: MprpcController): Promise<void> {
    await this.upToDate();
    controller.origin = this.#originOf(controller);
    const refusal = this.kvServer.access.refusalOf("admin", method, controller);
    if (refusal !== null) throw refusalError(refusal.status, refusal.text);
  }

  /** @throws RpcError if the client's user may not read all these keys. */
  mustRead(keys: readonly Uint8Array[], controller: MprpcController): void {
    controller.origin = this.#originOf(controller);
    const reads = keys.map((key) => ({ key, end: noBytes }));
    const refusal = this.kvServer.access.refusalOfRead(reads, controller);
    if (refusal !== null) throw refusalError(refusal.status, refusal.text);
  }

  /** Whether the client's user may read all keys of the store. */
  readsAll(controller: MprpcController): boolean {
    return this.kvServer.access.userOfOrigin(this.#originOf(controller)).read.isAll;
  }

  /**
   * Reads from this node, and waits for a leader if there is none.
   * @throws RpcError with the error that etcd has for it.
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
      if (reply.outcome === Outcome.revisionGone) throw etcdError("compacted");
      if (reply.outcome === Outcome.revisionAhead) throw etcdError("futureRevision");
      if (performance.now() > untilMs) throw etcdError("timeout");
      await new Promise((resolve) => setTimeout(resolve, retryMs));
    }
  }

  /** Waits until this node has applied every write that was answered before this call. */
  async catchUp(controller: MprpcController, waitMs?: number): Promise<void> {
    await this.read({}, controller, waitMs);
  }

  /** As `KeyValueService.readKey`, for the user of the client. */
  readKey(
    read: Range,
    controller: MprpcController,
    answer: (found: Version | undefined | null) => void,
  ): void {
    controller.origin = this.#originOf(controller);
    this.kvServer.services[1].readKey(read, controller, answer);
  }

  /**
   * `entries`, and all after them that their reply had no room for, as they were at `revision`. Call
   * `largeReads.end` when they are not needed any more.
   * @param maxBytes the result ends early instead of having more bytes than this.
   * @throws RpcError when the client has left, or the range is too large.
   */
  async readRest(
    read: RangeToRead,
    entries: readonly KvEntry[],
    revision: number,
    controller: MprpcController,
    maxBytes = Infinity,
  ): Promise<KvEntry[]> {
    // The read has only reached its limit, and need not wait for its turn.
    if (restOf(read, entries) === null) return [...entries];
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
      const rest = page.more ? restOf(read, all) : null;
      if (rest === null) return all;
      if (controller.isCanceled()) throw controller.abortSignal.reason;
      page = (await this.read({ reads: [rest], revision }, controller)).results[0]!;
    }
  }

  /**
   * Renews leases. Returns for how long each will live; 0 for one that does not exist.
   * @param look true to report the times without renewing the leases.
   */
  async keepAlive(
    leases: readonly Uint8Array[],
    controller: MprpcController,
    look = false,
  ): Promise<readonly number[]> {
    await this.upToDate();
    controller.origin = this.#originOf(controller);
    const refusal = this.kvServer.access.refusalOfLeases(leases, controller);
    if (refusal !== null) throw refusalError(refusal.status, refusal.text);
    return this.calls
      .run(() => new KeepAliveCall(leases, { timeoutMs }, look))
      .catch((error: unknown) => {
        throw toEtcdError(error);
      });
  }

  /** Makes a call that only the leader answers, and that may be repeated. The client's rights must be checked before. */
  async callLeader<Req, Res>(method: MethodDescriptor<Req, Res>, request: Req): Promise<Res> {
    const call = new ChangeCall(method, request, (reply: Res) => reply, { timeoutMs });
    return this.calls
      .run(() => call)
      .catch((error: unknown) => {
        throw toEtcdError(error);
      });
  }

  /** Watches at this node, for the user of the controller. @throws RpcError when it may not do that. */
  watch(request: Init<WatchRequest>, controller: MprpcController): StreamSource {
    controller.origin = this.#originOf(controller);
    const encoded = new ByteWriter();
    watchRequestCodec.encode(request, encoded);
    const decoded = watchRequestCodec.decode(encoded.take());
    try {
      return this.kvServer.services[1].callStream(watchMethod, controller, decoded);
    } catch (error) {
      throw error instanceof RpcError ? refusalError(error.status, error.message) : error;
    }
  }

  /** Waits until this node knows the present users and leases, whatever the client may do. */
  upToDate(): Promise<void> {
    return new Promise((resolve, reject) => this.#whenUpToDate(resolve, reject));
  }

  /**
   * Calls `go` when this node knows the present users and leases. The leader takes whatever this node sends, so rights
   * must not be checked with older ones.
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
   * The client of a call, with the user that its token names.
   * @throws RpcError for a token that is not valid.
   */
  #originOf(controller: MprpcController): CallOrigin {
    const { origin } = controller;
    const { users } = this.kvServer.access;
    if (!users.areInForce) return origin;
    const shown = controller.metadata.find(({ key }) => key === "token" || key === "authorization");
    if (shown === undefined) return origin;
    const principal = this.#config.tokens.principalOf(Buffer.from(shown.value).toString());
    // Clients log in again only for this error, for example when the password was replaced by the same one.
    if (principal === null || principal.userIn(users).refusal !== null)
      throw etcdError("invalidToken");
    return { ...origin, principal };
  }

  #readOnce(request: Init<ReadRequest>, origin: CallOrigin): Promise<KvReply> {
    return new Promise((resolve, reject) => {
      const controller = new MprpcController();
      controller.origin = origin;
      callLocally(this.kvServer.services[1], readMethod, controller, request, (reply) => {
        if (reply !== null) resolve(reply);
        else reject(refusalError(controller.status, controller.errorText()));
      });
    });
  }

  /** The leader sees only that this node has sent the request. */
  #checkRights(steps: Steps, origin: CallOrigin): void {
    const { access } = this.kvServer;
    if (access.userOfOrigin(origin) === everybody) return;
    const encoded = new ByteWriter();
    writeRequestCodec.encode(steps, encoded);
    const controller = new MprpcController();
    controller.origin = origin;
    const refusal = access.refusalOfWrite(writeRequestCodec.decode(encoded.take()), controller);
    if (refusal !== null) throw refusalError(refusal.status, refusal.text);
  }
}

export function memberIdOf(node: number): bigint {
  return BigInt(node + 1);
}
