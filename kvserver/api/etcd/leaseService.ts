import { setImmediate as nextTick } from "node:timers/promises";
import { hasLeader } from "../../../cluster/replica/linearizableReads.js";
import { toPromise, type RequestError } from "../../../cluster/requestError.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { replicated } from "../../../proto/limits.js";
import { tag } from "../../../rpc/api/handCodec.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type {
  EntryFormat,
  LeaseQuery,
  LeaseReply,
  ResultOptions,
  StoreReply,
} from "../../store.js";
import type { Backend } from "./backend.js";
import { createLeaseNumber, leaseIdBytes, toLeaseId, toLeaseNumber, toNumber } from "./convert.js";
import { callStore, etcdError, toEtcdError } from "./errors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";
import { Lease } from "./gen/services.js";
import type { Response } from "./wrapService.js";

/** etcd's default TTL limits. */
const minTtlSeconds = 2;
const maxTtlSeconds = 9_000_000_000;

/** Writes `LeaseTimeToLiveResponse.keys`. */
const keyFormat: EntryFormat = ({ key }, writer) => void writer.uint32(tag.bytes5).bytes(key);

/** Writes `LeaseLeasesResponse.leases`. Omits leases whose IDs etcd cannot represent. */
const leaseFormat: EntryFormat = ({ lease }, writer) => {
  if (lease.length !== leaseIdBytes) return;
  writer.uint32(tag.bytes2).fork().uint32(tag.varint1).bigInt64(toLeaseNumber(lease)).ldelim();
};

/** Implements etcd's `Lease` service. */
export class LeaseService extends Lease {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  override async LeaseGrant({ ID, TTL }: pb.LeaseGrantRequest, controller: MprpcController) {
    if (TTL > maxTtlSeconds) throw etcdError("ttlTooLarge");
    const seconds = Math.max(minTtlSeconds, toNumber(TTL));
    const id = ID === 0n ? createLeaseNumber() : ID;
    const grant = { kind: OperationKind.grant, lease: toLeaseId(id), ttlMs: seconds * 1000 };
    const { revision } = await this.#backend.write({ operations: [grant] }, controller);
    return { header: this.#backend.header(revision), ID: id, TTL: BigInt(seconds) };
  }

  override async LeaseRevoke({ ID }: pb.LeaseRevokeRequest, controller: MprpcController) {
    if (ID === 0n) throw etcdError("leaseNotFound");
    const revoke = { kind: OperationKind.revoke, lease: toLeaseId(ID), mustExist: true };
    const { revision } = await this.#backend.write({ operations: [revoke] }, controller);
    return { header: this.#backend.header(revision) };
  }

  /** A client renews all its leases over one stream, so the requests that are waiting share a log entry. */
  override async *LeaseKeepAlive(
    requests: AsyncIterable<pb.LeaseKeepAliveRequest>,
    controller: MprpcController,
  ) {
    for await (const batch of readBatches(requests, replicated.maxRequestItems)) {
      const ids = batch.map(({ ID }) => ID);
      const lifetimes = await this.#keepAlive(ids, false, controller);
      let mustRetry = false;
      for (const ID of ids) {
        const ttlMs = lifetimes.get(ID) ?? 0;
        // On a nearly full disk, a lease keeps only its remaining time. A TTL of 0 would mean that it has expired.
        if (ttlMs > 0 && ttlMs < 1000) mustRetry = true;
        else yield { header: this.#backend.header(), ID, TTL: toSeconds(ttlMs) };
      }
      if (mustRetry) throw etcdError("timeout");
    }
  }

  override async LeaseTimeToLive(
    { ID, keys }: pb.LeaseTimeToLiveRequest,
    controller: MprpcController,
  ) {
    const leftMs = (await this.#keepAlive([ID], true, controller)).get(ID) ?? 0;
    if (leftMs === 0) return { header: this.#backend.header(), ID, TTL: -1n };
    const query = { id: toLeaseId(ID), withKeys: keys };
    const reply = await this.#read(query, { format: keyFormat }, controller);
    if (reply.ttlMs === 0) return { header: this.#backend.header(), ID, TTL: -1n };
    return this.#toResponse(reply, (writer) => {
      writer.uint32(tag.varint2).bigInt64(ID);
      writer.field(tag.varint3, Math.floor(leftMs / 1000));
      writer.field(tag.varint4, Math.round(reply.ttlMs / 1000));
    });
  }

  override async LeaseLeases(_request: pb.LeaseLeasesRequest, controller: MprpcController) {
    const options = { format: leaseFormat, stale: true };
    const reply = await this.#read({ id: null, withKeys: false }, options, controller);
    return this.#toResponse(reply);
  }

  #read(query: LeaseQuery, options: ResultOptions, controller: MprpcController) {
    return callStore<LeaseReply>(controller, (done) =>
      this.#backend.store.readLeases(query, controller, options, done),
    );
  }

  /** Returns each lease's lifetime in ms, which is 0 or missing if it does not exist. */
  async #keepAlive(all: readonly bigint[], queryOnly: boolean, controller: MprpcController) {
    const ids = all.filter((id) => id !== 0n);
    const request = { leases: ids.map(toLeaseId), queryOnly };
    const { store, raft } = this.#backend;
    const ttlMs = await toPromise<readonly number[]>((done) =>
      store.keepAlive(request, controller, {}, done),
    ).catch((error: RequestError) => {
      const lacksLeader = error.reason === "timeout" && !hasLeader(raft);
      throw lacksLeader ? etcdError("noLeader") : toEtcdError(error, controller);
    });
    return new Map(ids.map((id, at) => [id, ttlMs[at]!]));
  }

  #toResponse({ revision, results }: StoreReply, writeFields?: Response): object {
    return this.#backend.createResponse(revision, (writer) => {
      writeFields?.(writer);
      for (const chunk of results![0]!.chunks) writer.borrowRaw(chunk);
    });
  }
}

const toSeconds = (ms: number): bigint => BigInt(Math.floor(ms / 1000));

/** Groups the items that are available without waiting. */
async function* readBatches<T>(items: AsyncIterable<T>, maxCount: number): AsyncGenerator<T[]> {
  const iterator = items[Symbol.asyncIterator]();
  let next = iterator.next();
  while ((await next).done !== true) {
    const batch: T[] = [];
    const idle = nextTick();
    let step: IteratorResult<T> | void = await next;
    while (step !== undefined && step.done !== true && batch.length < maxCount) {
      batch.push(step.value);
      next = iterator.next();
      step = await Promise.race([next, idle]);
    }
    yield batch;
  }
}
