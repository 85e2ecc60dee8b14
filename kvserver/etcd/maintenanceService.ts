import { setTimeout as sleep } from "node:timers/promises";
import { restOf, type RangeToRead } from "../../clerk/list.js";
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

/** The version of etcd whose API this is. Clients decide by it what they may use. */
const apiVersion = "3.5.21";
/** The hash of a store without keys. It is not 0, because clients take 0 to mean that the hash is missing. */
const hashOfNothing = 1;
/** The time between two checks whether another member has taken over. */
const pollMs = 5;

/** etcd's service `Maintenance`. */
export class MaintenanceService extends Maintenance {
  readonly #store: Store;

  constructor(store: Store) {
    super();
    this.#store = store;
  }

  /** The sizes reveal something about all keys, so only a client that may read all keys gets them. */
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

  /** The only alarm is that the store takes no more data. It ends by itself when there is room again. */
  override Alarm({
    action,
    memberID,
  }: etcdserverpb.AlarmRequest): etcdserverpb.AlarmResponse.$Properties {
    const { machine, dataLimit } = this.#store.kvServer;
    if (action === AlarmAction.ACTIVATE) throw unsupported("alarms can't be raised by hand");
    const own = memberIdOf(this.#store.raft.id);
    const isFull = machine.dataBytes >= dataLimit.maxBytes && (memberID === 0n || memberID === own);
    const alarms = isFull ? [{ memberID: own, alarm: AlarmType.NOSPACE }] : [];
    return { alarms };
  }

  /** The store has no file that could be too large. */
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
    { revision: asked }: etcdserverpb.HashKVRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.HashKVResponse.$Properties> {
    await this.#store.mustBeAdmin("HashKV", controller);
    let revision = numberOf(asked);
    let hash = hashOfNothing;
    let range: RangeToRead | null = { key: noBytes, end: endOfKeys };
    while (range !== null) {
      const reply = await this.#store.read({ reads: [range], revision }, controller);
      const [{ entries, more }] = reply.results as [Result];
      ({ revision } = reply);
      for (const entry of entries) hash = hashOf(entry, hash);
      range = more ? restOf(range, entries) : null;
    }
    const compact_revision = BigInt(this.#store.kvServer.machine.data.floor);
    return { header: this.#store.header(), hash, compact_revision };
  }

  override Snapshot(): never {
    throw unsupported("etcd's database file; mprpc backup makes a backup of this store");
  }

  /** As in etcd, the reply means that the target leads. */
  override async MoveLeader(
    { targetID }: etcdserverpb.MoveLeaderRequest,
    controller: MprpcController,
  ): Promise<etcdserverpb.MoveLeaderResponse.$Properties> {
    await this.#store.mustBeAdmin("MoveLeader", controller);
    const { raft } = this.#store;
    if (!raft.getState().isLeader) throw etcdError("notLeader");
    const targetLeads = (): boolean => BigInt(raft.leaderHint) === targetID;
    if (targetLeads()) return { header: this.#store.header() };
    // For Raft, the target -1 would mean any follower.
    if (targetID === 0n || !raft.transferLeadership(Number(targetID) - 1))
      throw etcdError("badTransferee");
    // The target has to catch up and to be elected. Each step may take an election timeout, and wait for slow disks.
    const untilMs = performance.now() + 2 * raft.transferTimeoutMs;
    while (!targetLeads()) {
      if (!raft.isRunning) throw etcdError("stopped");
      if (performance.now() > untilMs) throw etcdError("transferTimeout");
      await sleep(pollMs);
    }
    return { header: this.#store.header() };
  }

  override Downgrade(): never {
    throw unsupported("see docs/upgrading.md");
  }
}

function hashOf({ key, value, modRevision }: KvEntry, seed: number): number {
  const ofKey = crc32c(key, 0, key.length, seed);
  const ofValue = crc32c(value, 0, value.length, ofKey);
  return crc32c(Buffer.from(`${modRevision}`), 0, undefined, ofValue);
}
