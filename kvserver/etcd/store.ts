import { noBytes } from "../../lib/bytes.js";
import type { KvReply, WatchRequest, WriteRequest } from "../../proto/keyValue.js";
import { writeMethod, writeResultEntry, type Init } from "../../proto/keyValueCodecs.js";
import { none } from "../../proto/keyValueParts.js";
import type { Raft } from "../../raft/raft.js";
import type { MethodDescriptor, StreamSource } from "../../rpc/api/service.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { ByteWriter, encodeMessage } from "../../rpc/protobuf/byteWriter.js";
import type { KvServer } from "../kvServer.js";
import { StoreError, type StoreReply } from "../store.js";
import { callStore, toEtcdError } from "./errors.js";
import type { WatchOptions } from "../watch/events.js";
import type { etcdserverpb } from "./gen/messages.js";
import { keyValueFormat } from "./responses.js";

const barrier = { reads: none, revision: 0, stale: false, anyNode: true, maxAgeMs: 0 };

/** What the etcd services share: the store, the node's state and the response header. */
export class Store {
  readonly kvServer: KvServer;
  readonly store: KvServer["store"];
  readonly raft: Raft;
  readonly #clusterId: { history: Uint8Array; id: bigint } = { history: noBytes, id: 0n };
  /** Cached encoding of the cluster ID and member ID. */
  #ids = { clusterId: -1n, bytes: noBytes };

  constructor(raft: Raft, kvServer: KvServer) {
    this.kvServer = kvServer;
    this.store = kvServer.store;
    this.raft = raft;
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

  /** Waits until this node has applied every acknowledged write. Runs as the node, because logins need it too. */
  async catchUp(): Promise<void> {
    const controller = new MprpcController();
    controller.origin = { protocolVersion: 2, peer: "this node", principal: { privileged: true } };
    await callStore<StoreReply>(controller, (done) =>
      this.store.range(barrier, controller, { format: keyValueFormat }, done),
    );
  }

  /** See `Store.callLeader`. Rejects with an etcd error. */
  callLeader<Req, Res extends object>(
    method: MethodDescriptor<Req, Res>,
    request: Req,
    controller: MprpcController,
  ): Promise<Res> {
    return callStore(controller, (done) =>
      this.store.callLeader(method, request, controller, done),
    );
  }

  /** Executes a transaction and decodes its results. Rejects with an etcd error. */
  async write(txn: Init<WriteRequest>, controller: MprpcController): Promise<KvReply> {
    const reply = await callStore<StoreReply>(controller, (done) =>
      this.store.txn(txn, controller, { format: writeResultEntry }, done),
    );
    const codec = (writeMethod as MethodDescriptor).response;
    return codec.decode(encodeMessage(codec, reply)) as KvReply;
  }

  /** Opens a watch on this node. @throws RpcError if permission is denied. */
  watch(request: WatchRequest, controller: MprpcController, options?: WatchOptions): StreamSource {
    try {
      return this.store.watch(request, controller, options);
    } catch (error) {
      throw error instanceof StoreError ? toEtcdError(error, controller) : error;
    }
  }

  requestWatchProgress(watches: Iterable<StreamSource>, report: (revision: number) => void): void {
    this.store.requestWatchProgress(watches, report);
  }
}

export function memberIdOf(node: number): bigint {
  return BigInt(node + 1);
}
