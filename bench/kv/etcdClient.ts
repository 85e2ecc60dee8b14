import { once } from "node:events";
import {
  connect,
  constants,
  type ClientHttp2Session,
  type ClientHttp2Stream,
  type SecureClientSessionOptions,
} from "node:http2";
import protobuf from "protobufjs";
import type { Caller } from "./target.js";

/**
 * The benchmarked subset of etcd's v3 API (api/etcdserverpb/rpc.proto). IDs and revisions are declared with 32 instead
 * of 64 bits, because the lower half is sufficient here.
 */
const definition = `
  syntax = "proto3";
  package etcdserverpb;
  message ResponseHeader { uint32 member_id = 2; uint32 revision = 3; }
  message DeleteRangeRequest { bytes key = 1; }
  message DeleteRangeResponse { uint32 deleted = 2; }
  message PutRequest { bytes key = 1; bytes value = 2; uint32 lease = 3; }
  message PutResponse { ResponseHeader header = 1; }
  message RangeRequest { bytes key = 1; bytes range_end = 2; bool count_only = 9; }
  message KeyValue { bytes key = 1; uint32 mod_revision = 3; bytes value = 5; }
  message RangeResponse { ResponseHeader header = 1; repeated KeyValue kvs = 2; uint32 count = 4; }
  message Compare { uint32 target = 2; bytes key = 3; uint32 mod_revision = 6; }
  message RequestOp { RangeRequest request_range = 1; PutRequest request_put = 2; }
  message ResponseOp { RangeResponse response_range = 1; PutResponse response_put = 2; }
  message TxnRequest {
    repeated Compare compare = 1; repeated RequestOp success = 2; repeated RequestOp failure = 3;
  }
  message TxnResponse {
    ResponseHeader header = 1; bool succeeded = 2; repeated ResponseOp responses = 3;
  }
  message LeaseGrantRequest { uint32 TTL = 1; uint32 ID = 2; }
  message LeaseGrantResponse { ResponseHeader header = 1; }
  message LeaseRevokeRequest { uint32 ID = 1; }
  message LeaseRevokeResponse { ResponseHeader header = 1; }
  message LeaseKeepAliveRequest { uint32 ID = 1; }
  message LeaseKeepAliveResponse { uint32 TTL = 3; }
  message LockRequest { bytes name = 1; uint32 lease = 2; }
  message LockResponse { bytes key = 2; }
  message UnlockRequest { bytes key = 1; }
  message UnlockResponse { ResponseHeader header = 1; }
  message WatchCreateRequest { bytes key = 1; bytes range_end = 2; }
  message WatchRequest { WatchCreateRequest create_request = 1; }
  message StatusRequest {}
  message StatusResponse { ResponseHeader header = 1; uint32 leader = 4; }
`;
const api = protobuf.parse(definition, { keepCase: true }).root;

/** Looks up a message type of etcd's API. */
export function etcdType(name: string): protobuf.Type {
  return api.lookupType(`etcdserverpb.${name}`);
}

const putRequest = etcdType("PutRequest");
const putResponse = etcdType("PutResponse");
const rangeRequest = etcdType("RangeRequest");
const rangeResponse = etcdType("RangeResponse");
const statusRequest = etcdType("StatusRequest");
const statusResponse = etcdType("StatusResponse");

interface StatusFields {
  readonly header: { readonly member_id: number };
  readonly leader: number;
}

/** The gRPC message prefix: compression flag and length. */
export const prefixBytes = 5;

/** Flow-control window, large enough that the biggest reply never blocks the server. */
const windowBytes = 16 * 1024 * 1024;

export function framed(message: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(prefixBytes + message.length);
  frame[0] = 0;
  frame.writeUInt32BE(message.length, 1);
  frame.set(message, prefixBytes);
  return frame;
}

/**
 * Speaks gRPC directly over node:http2. With @grpc/grpc-js the client is the bottleneck, and etcd reaches only a third
 * to half of its throughput.
 */
export class EtcdClient implements Caller {
  readonly #session: ClientHttp2Session;
  #failure: Error | null = null;

  /** @param tls the certificates for an https URL. */
  constructor(url: string, tls: SecureClientSessionOptions = {}) {
    this.#session = connect(url, { ...tls, settings: { initialWindowSize: windowBytes } });
    this.#session.once("connect", () => this.#session.setLocalWindowSize(windowBytes));
    this.#session.on("error", (error) => {
      this.#failure = error as Error;
    });
  }

  put(key: string, value: Uint8Array): Promise<unknown> {
    const request = putRequest.encode({ key: Buffer.from(key), value }).finish();
    return this.call("/etcdserverpb.KV/Put", request, putResponse);
  }

  get(key: string): Promise<unknown> {
    const request = rangeRequest.encode({ key: Buffer.from(key) }).finish();
    return this.call("/etcdserverpb.KV/Range", request, rangeResponse);
  }

  async isLeader(): Promise<boolean> {
    const request = statusRequest.encode({}).finish();
    const reply = await this.call("/etcdserverpb.Maintenance/Status", request, statusResponse);
    const { header, leader } = reply as unknown as StatusFields;
    return leader !== 0 && header.member_id === leader;
  }

  async close(): Promise<void> {
    if (this.#session.destroyed) return;
    const closed = once(this.#session, "close");
    this.#session.destroy();
    await closed;
  }

  /** @param method a path such as `/etcdserverpb.KV/Put`. */
  protected call(
    method: string,
    request: Uint8Array,
    type: protobuf.Type,
  ): Promise<protobuf.Message> {
    return new Promise((resolve, reject) => {
      const stream = this.open(method);
      const chunks: Buffer[] = [];
      let status = "";
      stream.on("data", (chunk: Buffer) => chunks.push(chunk));
      stream.on("trailers", (headers) => {
        status = String(headers["grpc-status"]);
      });
      stream.on("error", reject);
      stream.on("close", () => {
        if (status !== "0") {
          reject(this.#failure ?? new Error(`${method}: gRPC status ${status}`));
          return;
        }
        const reply = chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks);
        resolve(type.decode(reply.subarray(prefixBytes)));
      });
      stream.end(framed(request));
    });
  }

  protected open(method: string): ClientHttp2Stream {
    return this.#session.request({
      [constants.HTTP2_HEADER_METHOD]: "POST",
      [constants.HTTP2_HEADER_PATH]: method,
      [constants.HTTP2_HEADER_CONTENT_TYPE]: "application/grpc",
      [constants.HTTP2_HEADER_TE]: "trailers",
    });
  }
}
