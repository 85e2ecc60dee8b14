import { randomInt } from "node:crypto";
import type { ClientHttp2Stream } from "node:http2";
import type protobuf from "protobufjs";
import { Fifo } from "../../lib/fifo.js";
import { EtcdClient, etcdType, framed, prefixBytes } from "../kv/etcdClient.js";
import { LeanEtcdClient } from "../kv/leanEtcdClient.js";
import type { DataClient, KeyRange, Lease, SwapResult } from "./client.js";

const rangeRequest = etcdType("RangeRequest");
const rangeResponse = etcdType("RangeResponse");
const deleteRequest = etcdType("DeleteRangeRequest");
const deleteResponse = etcdType("DeleteRangeResponse");
const txnRequest = etcdType("TxnRequest");
const txnResponse = etcdType("TxnResponse");
const grantRequest = etcdType("LeaseGrantRequest");
const grantResponse = etcdType("LeaseGrantResponse");
const keepAliveRequest = etcdType("LeaseKeepAliveRequest");
const lockRequest = etcdType("LockRequest");
const lockResponse = etcdType("LockResponse");
const unlockRequest = etcdType("UnlockRequest");
const unlockResponse = etcdType("UnlockResponse");
const putRequest = etcdType("PutRequest");
const putResponse = etcdType("PutResponse");

/** The `Compare` target that selects the key's mod revision. */
const modRevision = 2;

/** TTL of the leases that back locks. */
const lockTtlSeconds = 60;

interface RangeFields {
  readonly kvs: readonly { readonly mod_revision: number }[];
  readonly count: number;
}

interface TxnFields {
  readonly header: { readonly revision: number };
  readonly succeeded: boolean;
  readonly responses: readonly { readonly response_range: RangeFields }[];
}

/** The etcd API equivalents of the Clerk's calls. */
export class EtcdDataClient extends EtcdClient implements DataClient {
  readonly add = null;
  readonly update = null;
  readonly putFor = null;
  #keepAlives: KeepAlives | null = null;
  /** Each concurrent caller needs its own lease. */
  readonly #lockLeasesFree: number[] = [];
  readonly #puts: LeanEtcdClient;

  /** @param address `host:port`. */
  constructor(address: string) {
    super(`http://${address}`);
    const { hostname, port } = new URL(`http://${address}`);
    this.#puts = new LeanEtcdClient(hostname, Number(port));
  }

  override put(key: string, value: Uint8Array): Promise<void> {
    return this.#puts.put(key, value);
  }

  override async close(): Promise<void> {
    await Promise.all([super.close(), this.#puts.close()]);
  }

  delete(key: string): Promise<unknown> {
    const request = deleteRequest.encode({ key: Buffer.from(key) }).finish();
    return this.call("/etcdserverpb.KV/DeleteRange", request, deleteResponse);
  }

  async swap(key: string, value: Uint8Array, revision: number): Promise<SwapResult> {
    const bytes = Buffer.from(key);
    const request = {
      compare: [{ target: modRevision, key: bytes, mod_revision: revision }],
      success: [{ request_put: { key: bytes, value } }],
      failure: [{ request_range: { key: bytes } }],
    };
    const reply = (await this.call(
      "/etcdserverpb.KV/Txn",
      txnRequest.encode(request).finish(),
      txnResponse,
    )) as unknown as TxnFields;
    if (reply.succeeded) return { ok: true, revision: reply.header.revision };
    const { response_range: found } = reply.responses[0]!;
    return { ok: false, revision: found.kvs[0]?.mod_revision ?? 0 };
  }

  async list(range: KeyRange): Promise<number> {
    return (await this.#range(range)).kvs.length;
  }

  async count(range: KeyRange): Promise<number> {
    return (await this.#range(range, { count_only: true })).count;
  }

  async isEmpty(range: KeyRange): Promise<boolean> {
    return (await this.#range(range, { limit: 1 })).kvs.length === 0;
  }

  async putWithLease(key: string, value: Uint8Array, ttlMs: number): Promise<Lease> {
    const lease = await this.#grant(Math.ceil(ttlMs / 1000));
    const put = putRequest.encode({ key: Buffer.from(key), value, lease }).finish();
    await this.call("/etcdserverpb.KV/Put", put, putResponse);
    return lease;
  }

  keepAlive(leases: readonly Lease[]): Promise<unknown> {
    const stream = (this.#keepAlives ??= new KeepAlives(
      this.open("/etcdserverpb.Lease/LeaseKeepAlive"),
    ));
    return Promise.all(leases.map((lease) => stream.renew(lease as number)));
  }

  async lockAndUnlock(name: string): Promise<void> {
    const lease = this.#lockLeasesFree.pop() ?? (await this.#grant(lockTtlSeconds));
    const request = lockRequest.encode({ name: Buffer.from(name), lease }).finish();
    const locked = await this.call("/v3lockpb.Lock/Lock", request, lockResponse);
    const { key } = locked as unknown as { readonly key: Uint8Array };
    const release = unlockRequest.encode({ key }).finish();
    await this.call("/v3lockpb.Lock/Unlock", release, unlockResponse);
    this.#lockLeasesFree.push(lease);
  }

  async #grant(TTL: number): Promise<number> {
    const ID = randomInt(1, 2 ** 32);
    const request = grantRequest.encode({ TTL, ID }).finish();
    await this.call("/etcdserverpb.Lease/LeaseGrant", request, grantResponse);
    return ID;
  }

  /** @param options additional request fields. */
  async #range([from, to]: KeyRange, options: object = {}): Promise<RangeFields> {
    const fields = { key: Buffer.from(from), range_end: Buffer.from(to), ...options };
    const request = rangeRequest.encode(fields).finish();
    return (await this.call("/etcdserverpb.KV/Range", request, rangeResponse)) as protobuf.Message &
      RangeFields;
  }
}

/** One stream for all renewals; the server replies in order. */
class KeepAlives {
  readonly #stream: ClientHttp2Stream;
  readonly #waiting = new Fifo<() => void>();
  /** Reply bytes that have not been parsed yet. */
  #received: Buffer = Buffer.alloc(0);

  constructor(stream: ClientHttp2Stream) {
    this.#stream = stream;
    stream.on("data", (chunk: Buffer) => this.#onData(chunk));
    // Closing the client aborts the stream with an error.
    stream.on("error", () => {});
  }

  renew(lease: number): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(resolve);
      this.#stream.write(framed(keepAliveRequest.encode({ ID: lease }).finish()));
    });
  }

  #onData(chunk: Buffer): void {
    const data = this.#received.length === 0 ? chunk : Buffer.concat([this.#received, chunk]);
    let position = 0;
    while (data.length >= position + prefixBytes) {
      const end = position + prefixBytes + data.readUInt32BE(position + 1);
      if (end > data.length) break;
      this.#waiting.shift()?.();
      position = end;
    }
    this.#received = data.subarray(position);
  }
}
