import { toPromise, type RequestError } from "../../../cluster/requestError.js";
import { OperationKind } from "../../../proto/keyValue.js";
import { tag } from "../../../rpc/handCodec.js";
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
import { callStore, etcdError } from "./etcdErrors.js";
import type { etcdserverpb as pb } from "./gen/messages.js";
import { Lease } from "./gen/services.js";
import { KeepAliveStream, toKeepAliveError } from "./keepAliveStream.js";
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

  /** `callStream` passes the result on, and may return a `StreamSource`. */
  override LeaseKeepAlive(
    requests: AsyncIterable<pb.LeaseKeepAliveRequest>,
    controller: MprpcController,
  ) {
    return new KeepAliveStream(this.#backend, requests, controller) as never;
  }

  override async LeaseTimeToLive(
    { ID, keys }: pb.LeaseTimeToLiveRequest,
    controller: MprpcController,
  ) {
    const leftMs = ID === 0n ? 0 : await this.#getLeftMs(ID, controller);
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

  /** Resolves to 0 if the lease does not exist. */
  async #getLeftMs(id: bigint, controller: MprpcController): Promise<number> {
    const request = { leases: [toLeaseId(id)], queryOnly: true };
    const [leftMs] = await toPromise<readonly number[]>((done) =>
      this.#backend.store.keepAlive(request, controller, {}, done),
    ).catch((error: RequestError) => {
      throw toKeepAliveError(error, this.#backend, controller);
    });
    return leftMs!;
  }

  #toResponse({ revision, results }: StoreReply, writeFields?: Response): object {
    return this.#backend.createResponse(revision, (writer) => {
      writeFields?.(writer);
      for (const chunk of results![0]!.chunks) writer.borrowRaw(chunk);
    });
  }
}
