import { setTimeout as sleep } from "node:timers/promises";
import { getRemainingRange, type RangeToRead } from "../../clerk/list.js";
import { noBytes } from "../../lib/bytes.js";
import { crc32c } from "../../lib/crc32c.js";
import { endOfKeys, type KvEntry, type Result } from "../../proto/keyValue.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { etcdError, unsupported } from "./errors.js";
import { etcdserverpb } from "./gen/messages.js";
import { Maintenance } from "./gen/services.js";
import { numberOf } from "./ranges.js";
import { memberIdOf, type Store } from "./store.js";

const { AlarmType, AlarmRequest } = etcdserverpb;
const { AlarmAction } = AlarmRequest;

/** The etcd version reported to clients, which use it for feature detection. */
const apiVersion = "3.5.21";
/** The hash of an empty store. Nonzero, because clients treat 0 as a missing hash. */
const hashOfNothing = 1;
/** Polling interval while waiting for a leadership transfer to complete. */
const pollMs = 5;

/** Implements etcd's `Maintenance` service. */
export class MaintenanceService extends Maintenance {
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  /** Database sizes leak information about all keys, so they require read permission on the whole keyspace. */
  override Status(
    _request: etcdserverpb.StatusRequest,
    controller: MprpcController,
  ): etcdserverpb.StatusResponse.$Properties {
    const { raft, kvServer } = this.#store;
    const { commitIndex } = raft.status();
    const { dataBytes, data } = kvServer.machine;
    const showsSizes = this.#store.readsAll(controller);
    return {
      header: this.#store.header(),
      version: apiVersion,
      storageVersion: "3.5.0",
      dbSize: showsSizes ? BigInt(dataBytes + data.historyBytes) : 0n,
      dbSizeInUse: showsSizes ? BigInt(dataBytes) : 0n,
      leader: BigInt(raft.leaderHint),
      raftIndex: BigInt(commitIndex),
      raftTerm: BigInt(raft.term),
      raftAppliedIndex: BigInt(kvServer.lastApplied),
    };
  }

  /** Only the NOSPACE alarm is supported. It clears automatically when space is freed. */
  override Alarm({
    action,
    memberID,
  }: etcdserverpb.AlarmRequest): etcdserverpb.AlarmResponse.$Properties {
    const { machine, dataLimit } = this.#store.kvServer;
    if (action === AlarmAction.ACTIVATE) throw unsupported("activating an alarm manually");
    const own = memberIdOf(this.#store.raft.id);
    const isFull = machine.dataBytes >= dataLimit.maxBytes && (memberID === 0n || memberID === own);
    const alarms = isFull ? [{ memberID: own, alarm: AlarmType.NOSPACE }] : [];
    return { alarms };
  }

  /** A no-op: the store has no database file to defragment. */
  override Defragment(): etcdserverpb.DefragmentResponse.$Properties {
    return {};
  }

  override Hash(
    _request: etcdserverpb.HashRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.HashResponse.$Properties> {
    return this.HashKV({ revision: 0n }, controller);
  }

  /** The hash differs from etcd's, but is the same on all nodes. */
  override async HashKV(
    { revision: requested }: etcdserverpb.HashKVRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.HashKVResponse.$Properties> {
    await this.#store.mustBeAdmin("HashKV", controller);
    let revision = numberOf(requested);
    let hash = hashOfNothing;
    let range: RangeToRead | null = { key: noBytes, end: endOfKeys };
    while (range !== null) {
      const reply = await this.#store.read({ reads: [range], revision }, controller);
      const [{ entries, more }] = reply.results as [Result];
      ({ revision } = reply);
      for (const entry of entries) hash = hashOf(entry, hash);
      range = more ? getRemainingRange(range, entries) : null;
    }
    const compact_revision = BigInt(this.#store.kvServer.machine.data.floor);
    return { header: this.#store.header(), hash, compact_revision };
  }

  override Snapshot(): never {
    throw unsupported("snapshots in etcd's format; use mprpc backup instead");
  }

  /** As in etcd, responds only after the target has become the leader. */
  override async MoveLeader(
    { targetID }: etcdserverpb.MoveLeaderRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.MoveLeaderResponse.$Properties> {
    await this.#store.mustBeAdmin("MoveLeader", controller);
    const { raft } = this.#store;
    if (!raft.getState().isLeader) throw etcdError("notLeader");
    const isTargetLeader = (): boolean => BigInt(raft.leaderHint) === targetID;
    if (isTargetLeader()) return { header: this.#store.header() };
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
    return { header: this.#store.header() };
  }

  override Downgrade(): never {
    throw unsupported("Downgrade; see docs/upgrading.md");
  }
}

function hashOf({ key, value, modRevision }: KvEntry, seed: number): number {
  const ofKey = crc32c(key, 0, key.length, seed);
  const ofValue = crc32c(value, 0, value.length, ofKey);
  return crc32c(Buffer.from(`${modRevision}`), 0, undefined, ofValue);
}
