import { noBytes } from "../../../lib/bytes.js";
import { varintFieldBytes } from "../../../lib/varint.js";
import type { KvReply, WriteRequest } from "../../../proto/keyValue.js";
import { writeMethod, writeResultEntry, type Init } from "../../../proto/keyValueCodecs.js";
import { none } from "../../../proto/keyValueParts.js";
import type { Raft } from "../../../raft/raft.js";
import { ByteWriter, encodeMessage } from "../../../rpc/byteWriter.js";
import { tag } from "../../../rpc/handCodec.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../../rpc/service.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import type { Store, StoreReply } from "../../store.js";
import { toMemberId, toReadRequest } from "./convert.js";
import { callStore } from "./etcdErrors.js";
import { etcdserverpb } from "./gen/messages.js";
import { LeaderMonitor } from "./leaderMonitor.js";
import { keyValueFormat } from "./responses.js";
import type { Response } from "./wrapService.js";

/** The etcd release whose behavior this API implements. Clients use it for feature detection. */
export const etcdVersion = "3.7.1";
/** What etcd reports as its cluster version and storage version: the same release without the patch level. */
export const etcdClusterVersion = "3.7.0";

/** What the etcd services share: the store, the node's state and the response header. */
export class Backend {
  readonly kvServer: FrontEndParts;
  readonly store: Store;
  readonly raft: Raft;
  readonly leaderMonitor: LeaderMonitor;
  /** The cluster ID, and its encoding together with the member ID, for one history ID. */
  #ids = { history: noBytes, clusterId: 0n, encoded: noBytes };

  constructor(raft: Raft, kvServer: FrontEndParts) {
    this.kvServer = kvServer;
    this.store = kvServer.store;
    this.raft = raft;
    this.leaderMonitor = new LeaderMonitor(raft, kvServer.environment);
  }

  /** @param revision defaults to the latest one that this node has applied. */
  header(revision = this.store.revision): etcdserverpb.ResponseHeader.$Properties {
    return {
      cluster_id: this.#getIds().clusterId,
      member_id: toMemberId(this.raft.id),
      revision: BigInt(revision),
      raft_term: BigInt(this.raft.term),
    };
  }

  /** Encodes `header`, which is field 1 of every response. */
  writeHeader(writer: ByteWriter, revision: number): void {
    const { encoded } = this.#getIds();
    const { term } = this.raft;
    writer.field(tag.bytes1, encoded.length + varintFieldBytes(revision) + varintFieldBytes(term));
    writer.raw(encoded).field(tag.varint3, revision).field(tag.varint4, term);
  }

  /** Creates a `Response` that starts with the header. Its type lets it stand in for any message. */
  createResponse(revision: number, writeFields: Response): object {
    return (writer: ByteWriter) => {
      this.writeHeader(writer, revision);
      writeFields(writer);
    };
  }

  #getIds(): { clusterId: bigint; encoded: Uint8Array } {
    const history = this.store.historyId;
    if (this.#ids.history === history) return this.#ids;
    // Use the last 8 bytes, so that a restored cluster gets a new ID. A restore does not change the first 8.
    const clusterId = Buffer.from(history).readBigUInt64BE(8);
    const writer = new ByteWriter().uint32(tag.varint1).bigUint64(clusterId);
    const encoded = writer.field(tag.varint2, this.raft.id + 1).finish();
    this.#ids = { history, clusterId, encoded };
    return this.#ids;
  }

  /** Returns the alarms that an administrator has raised, and NOSPACE while the storage quota is exceeded. */
  listAlarms(): { memberID: bigint; alarm: etcdserverpb.AlarmType }[] {
    const { alarms = [] } = this.raft.committedMembers;
    const own = { type: "NOSPACE", source: `${toMemberId(this.raft.id)}` };
    const isListed = alarms.some(({ type, source }) => type === own.type && source === own.source);
    const isFull = this.store.getStatus().dataBytes >= this.kvServer.storageQuota.maxBytes;
    return (isFull && !isListed ? [...alarms, own] : alarms).map(({ type, source }) => ({
      memberID: BigInt(source),
      alarm: etcdserverpb.AlarmType[type as keyof typeof etcdserverpb.AlarmType],
    }));
  }

  /**
   * Waits until this node has applied every acknowledged write. The read uses the node's own identity, because it is
   * also needed for clients that have not logged in yet.
   */
  async catchUp(parent?: MprpcController): Promise<void> {
    const controller = new MprpcController();
    parent?.notifyOnCancel(() => controller.startCancel());
    await this.readNoKeys(controller, false);
  }

  /** Reads no keys, as the node itself: replaces the origin of `controller`. Rejects with an etcd error. */
  async readNoKeys(controller: MprpcController, stale: boolean): Promise<void> {
    controller.origin = { protocolVersion: 2, peer: "this node", principal: { privileged: true } };
    await callStore<StoreReply>(controller, (done) =>
      this.store.range(toReadRequest(none, 0, stale), controller, { format: keyValueFormat }, done),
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
}
