import { BackupWriter } from "../../../cluster/backup/backupWriter.js";
import { RequestError } from "../../../cluster/requestError.js";
import { KiB, MiB, noBytes } from "../../../lib/bytes.js";
import { crc32 } from "../../../lib/crc32.js";
import { performance, sleep } from "../../../lib/timers.js";
import { KvMaintenanceMethods } from "../../../proto/index.js";
import { endOfKeys } from "../../../proto/keyValue.js";
import { createRead } from "../../../proto/keyValueParts.js";
import { findMember } from "../../../raft/core/index.js";
import type { MprpcController } from "../../../rpc/mprpcController.js";
import type { ResultOptions, StoreReply } from "../../store.js";
import { etcdClusterVersion, etcdVersion, type Backend } from "./backend.js";
import { toNumber, toReadRequest, toMemberId } from "./convert.js";
import { callStore, etcdError, toEtcdError, unsupported } from "./etcdErrors.js";
import { etcdserverpb as pb } from "./gen/messages.js";
import { Maintenance } from "./gen/services.js";

const { AlarmType, AlarmRequest } = pb;
const { AlarmAction } = AlarmRequest;

/** The hash of an empty store. Nonzero, because clients treat 0 as a missing hash. */
const emptyHash = 1;
/** Reduces each key to its checksums. */
const hashOptions: ResultOptions = {
  format: ({ key, value, modRevision }, writer) =>
    void writer.fixed32(crc32(key)).fixed32(crc32(value)).fixed64(modRevision),
  maxPageBytes: 4 * MiB,
};
/** The size of an empty store. Clients divide by the size, so it is never 0. */
const minDbBytes = 4 * KiB;
/** Polling interval while waiting for a leadership transfer to complete. */
const pollMs = 5;
/** Polling interval while waiting for a leader. */
const leaderPollMs = 50;

/** Implements etcd's `Maintenance` service. See methodRules.ts for who may call it. */
export class MaintenanceService extends Maintenance {
  readonly #backend: Backend;

  constructor(backend: Backend) {
    super();
    this.#backend = backend;
  }

  /** Database sizes leak information about all keys, so they require read permission on the whole keyspace. */
  override Status(_request: object, controller: MprpcController) {
    const { raft, store, kvServer } = this.#backend;
    const { commitIndex } = raft.status();
    const { dataBytes, historyBytes } = store.getStatus();
    const showsSizes = kvServer.access.getUser(controller).read.isAll;
    const alarms = this.#backend
      .listAlarms()
      .map(({ memberID, alarm }) => `memberID:${memberID} alarm:${AlarmType[alarm]}`);
    // There is nothing to defragment, so the whole database size is reported as in use.
    const dbSize = BigInt(minDbBytes + (showsSizes ? dataBytes + historyBytes : 0));
    return {
      header: this.#backend.header(),
      version: etcdVersion,
      storageVersion: etcdClusterVersion,
      dbSize,
      dbSizeInUse: dbSize,
      dbSizeQuota: BigInt(kvServer.storageQuota.maxBytes),
      isLearner: findMember(raft.committedMembers, raft.id)?.role === "learner",
      errors: raft.leaderId === undefined ? [etcdError("noLeader").message, ...alarms] : alarms,
      downgradeInfo: {},
      leader: toMemberId(raft.leaderId),
      raftIndex: BigInt(commitIndex),
      raftTerm: BigInt(raft.term),
      raftAppliedIndex: BigInt(kvServer.lastApplied),
    };
  }

  /**
   * Responds with the alarms that were listed, raised or cleared. The storage quota's alarm clears only when space is
   * freed.
   */
  override async Alarm({ action, memberID, alarm }: pb.AlarmRequest, controller: MprpcController) {
    const backend = this.#backend;
    let alarms = backend.listAlarms().filter((each) => each.alarm === (alarm || each.alarm));
    if (action !== AlarmAction.GET) {
      const is_raised = action === AlarmAction.ACTIVATE && alarm !== AlarmType.NONE;
      const request = { type: AlarmType[alarm] ?? "", source: `${memberID}`, is_raised };
      await backend.callLeader(KvMaintenanceMethods.SetAlarm, request, controller);
      await backend.catchUp();
      alarms = is_raised
        ? [{ memberID, alarm }]
        : alarms.filter((each) => each.memberID === memberID && each.alarm === alarm);
    }
    return { header: backend.header(), alarms };
  }

  /** A no-op: the store has no database file to defragment. */
  override Defragment() {
    return {};
  }

  override Hash(_request: object, controller: MprpcController) {
    return this.HashKV({ revision: 0n }, controller);
  }

  /** The hash differs from etcd's, but is the same on all nodes. */
  override async HashKV(request: pb.HashKVRequest, controller: MprpcController) {
    let revision = Math.max(0, toNumber(request.revision));
    let hash = emptyHash;
    for (let from = noBytes, more = true; more;) {
      const read = toReadRequest([createRead(from, endOfKeys)], revision, true);
      const reply = await callStore<StoreReply>(controller, (done) =>
        this.#backend.store.range(read, controller, hashOptions, done),
      );
      for (const chunk of reply.results![0]!.chunks) hash = crc32(chunk, 0, chunk.length, hash);
      ({ revision } = reply);
      ({ more, nextKey: from } = reply.results![0]!);
    }
    return {
      header: this.#backend.header(),
      hash,
      compact_revision: BigInt(this.#backend.store.getStatus().compactedRevision || -1),
      hash_revision: BigInt(revision),
    };
  }

  /** Streams a backup file. Unlike in etcd, it includes every write that was acknowledged before the call. */
  override async *Snapshot(_request: object, controller: MprpcController) {
    await this.#awaitAcknowledgedWrites(controller);
    // The state is now recent enough, even if the leader fails.
    const parts = this.#backend.kvServer.maintenance.Backup({ allow_stale: true }, controller);
    let writer: BackupWriter | undefined;
    let leftBytes = 0;
    try {
      for await (const { start, state } of parts) {
        if (start) {
          const meta = { index: start.index!, term: start.term! };
          writer = new BackupWriter({ meta }, start.revoked_certificates!);
          leftBytes = start.bytes!;
        }
        writer!.append(state!);
        // `leftBytes` is an estimate. Keep it above 0, which would tell the client that only the digest follows.
        leftBytes = Math.max(1, leftBytes - state!.length);
        for (const blob of writer!.take()) yield toSnapshotResponse(blob, leftBytes);
      }
    } catch (error) {
      throw error instanceof RequestError ? toEtcdError(error, controller) : error;
    }
    writer!.finish();
    const blobs = writer!.take();
    const digest = blobs.pop()!;
    yield toSnapshotResponse(Buffer.concat(blobs), 0);
    yield toSnapshotResponse(digest, 0);
  }

  /** Waits out an election, for up to `requestTimeoutMs`. */
  async #awaitAcknowledgedWrites(controller: MprpcController): Promise<void> {
    const { reads, options } = this.#backend.kvServer;
    const untilMs = performance.now() + options.requestTimeoutMs;
    while (!(await reads.tryBarrier())) {
      if (performance.now() > untilMs || controller.isCanceled()) throw etcdError("staleSnapshot");
      await sleep(leaderPollMs);
    }
  }

  /** As in etcd, responds only after the target has become the leader. */
  override async MoveLeader({ targetID }: pb.MoveLeaderRequest) {
    const { raft } = this.#backend;
    if (!raft.getState().isLeader) throw etcdError("notLeader");
    const isTargetLeader = (): boolean => toMemberId(raft.leaderId) === targetID;
    if (isTargetLeader()) return { header: this.#backend.header() };
    // ID 0 would map to node -1, which Raft interprets as any follower.
    if (targetID === 0n || !raft.transferLeadership(Number(targetID) - 1))
      throw etcdError("badTransferee");
    // The target must catch up and then win an election. Each step may take an election timeout plus disk latency.
    const untilMs = performance.now() + 2 * raft.transferTimeoutMs;
    while (!isTargetLeader()) {
      if (!raft.isRunning) throw etcdError("stopped");
      if (performance.now() > untilMs) throw etcdError("transferTimeout");
      await sleep(pollMs);
    }
    return { header: this.#backend.header() };
  }

  override Downgrade(): never {
    throw unsupported('Downgrade; see "npx mprpc-raft docs upgrading"');
  }
}

function toSnapshotResponse(blob: Uint8Array, remainingBytes: number) {
  return { blob, remaining_bytes: BigInt(remainingBytes), version: etcdClusterVersion };
}
