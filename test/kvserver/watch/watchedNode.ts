import { kvDefaults, type KvOptions } from "../../../kvserver/options.js";
import { SkipList } from "../../../kvserver/skipList.js";
import { LeaseTable } from "../../../kvserver/state/leases.js";
import { noAccessRecord, type AccessRecord } from "../../../kvserver/state/users/accessDocument.js";
import { unrestrictedUser } from "../../../kvserver/state/users/users.js";
import {
  encodedWatchMethod,
  nativeWatchOptions,
  type WatchOptions,
} from "../../../kvserver/watch/events.js";
import { WatchHub } from "../../../kvserver/watch/watchHub.js";
import {
  Outcome,
  type Range,
  type WatchReply,
  type WatchRequest,
} from "../../../proto/keyValue.js";
import type { RaftRole } from "../../../raft/core/index.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import type { StreamOutput, StreamSource } from "../../../rpc/service.js";
import { bytes } from "../../support/bytes.js";
import { encode } from "../../support/encoding.js";
import { VirtualClock } from "../../support/virtualClock.js";

const text = (value: Uint8Array): string => new TextDecoder().decode(value);

export const historyId = bytes("history 1");

/** A watch hub with a store but without Raft. */
export class WatchedNode {
  readonly clock = new VirtualClock();
  hasLeader = true;
  role: RaftRole = "follower";
  hasCaughtUp = true;
  #workMs = 0;
  /** Callback to run once the node has caught up. */
  #whenCaughtUp: () => void = () => {};
  readonly hub: WatchHub;
  readonly warnings: string[] = [];
  readonly #maxHistoryBytes: number | undefined;
  readonly #state: {
    machine: {
      data: SkipList;
      leases: LeaseTable;
      access: AccessRecord;
      clusterVersion: { version: number; id: Uint8Array };
      hasNativeVersion: boolean;
    };
    isLoaded: boolean;
  };

  constructor({
    version = 2,
    maxHistoryBytes,
    ...options
  }: { version?: number; maxHistoryBytes?: number } & Partial<KvOptions> = {}) {
    this.#maxHistoryBytes = maxHistoryBytes;
    this.#state = {
      machine: {
        data: this.#newStore(),
        leases: new LeaseTable(),
        access: noAccessRecord,
        clusterVersion: { version, id: historyId },
        hasNativeVersion: version > 1,
      },
      isLoaded: true,
    };
    this.data.enableRevisions();
    this.hub = new WatchHub({
      raft: { status: () => ({ role: this.role, leader: this.hasLeader ? 0 : -1 }) as never },
      environment: {
        now: () => this.clock.now + this.#workMs,
        random: () => 0,
        setTimer: (ms, task) => this.clock.after(ms, task),
        schedule: (task) => void this.clock.after(0, task),
      },
      options: { ...kvDefaults, ...options },
      reads: this,
      log: { warn: (_fields, message) => void this.warnings.push(message) },
      state: this.#state,
    });
  }

  whenRecent(_maxAgeMs: number, serve: (ageMs: number) => void): void {
    this.#whenCaughtUp = () => serve(0);
  }

  /** Signals that the node has finished replaying its log after startup. */
  caughtUp(): void {
    this.hasCaughtUp = true;
    this.#whenCaughtUp();
  }

  get data(): SkipList {
    return this.#state.machine.data;
  }

  /** Applies one write. A null value deletes the key. */
  write(changes: Readonly<Record<string, string | null>>): void {
    for (const [key, value] of Object.entries(changes)) {
      if (value === null) this.data.delete(bytes(key));
      else this.data.put(bytes(key), bytes(value));
    }
    this.data.commit();
    this.hub.applied();
  }

  /** Lets time pass within a tick, as if the hub had been working. */
  spend(ms: number): void {
    this.#workMs += ms;
  }

  /** Changes the users and roles. */
  changeAccess(authorize: Parameters<WatchHub["recheck"]>[2]): void {
    this.#state.machine.access = { ...noAccessRecord };
    this.hub.recheck(this.#state.machine.access, 0, authorize);
    this.hub.applied();
  }

  raiseVersion(): void {
    this.#state.machine.clusterVersion.version = 2;
    this.#state.machine.hasNativeVersion = true;
    this.hub.applied();
  }

  /** Installs a snapshot from another node that has applied `writes` in the meantime. */
  installSnapshot(during: () => void, writes: () => void): void {
    const finish = this.beginSnapshot();
    during();
    finish(writes);
  }

  /** Like `installSnapshot`, but returns the function that finishes the install. */
  beginSnapshot(): (writes: () => void) => void {
    const { machine } = this.#state;
    const other = this.#copy(machine.data);
    machine.data = this.#newStore();
    this.#state.isLoaded = false;
    return (writes) => {
      machine.data = other;
      writes();
      machine.data = this.#copy(other);
      this.#state.isLoaded = true;
      this.hub.applied();
    };
  }

  watch(
    client: WatchClient,
    request: Partial<WatchRequest>,
    options: Partial<WatchOptions> = {},
  ): void {
    const all = { ranges: [], from: 0, previous: false, history: new Uint8Array(0), ...request };
    client.start(
      this.open(all, client.controller, { ...nativeWatchOptions, ...options }, client.user),
    );
  }

  open(
    request: WatchRequest,
    controller: MprpcController,
    options?: WatchOptions,
    user = unrestrictedUser,
  ): StreamSource {
    const memory = { isScarce: () => false, chargeUntilSent: () => {} };
    const access = { memory, getUser: () => user };
    return this.hub.watch(request, controller, access, options);
  }

  /** Advances the clock. */
  run(ms = 0): void {
    const end = this.clock.now + ms;
    while (this.clock.step(end));
  }

  #newStore(): SkipList {
    return new SkipList(null, this.#maxHistoryBytes);
  }

  #copy(from: SkipList): SkipList {
    const copy = this.#newStore();
    const { changes, pairs, close, ...revisions } = from.snapshot();
    copy.restoreHistory(revisions);
    for (let change = changes.next(); change; change = changes.next()) copy.restoreChange(change);
    for (let pair = pairs.next(); pair !== null; pair = pairs.next())
      if (pair !== undefined) copy.restorePair(pair);
    close();
    return copy;
  }
}

/** The client of one watch. It accepts messages only while `open` is true. */
export class WatchClient implements StreamOutput {
  readonly controller = new MprpcController();
  readonly replies: WatchReply[] = [];
  ended = false;
  user = unrestrictedUser;
  /** Called after each reply. */
  onReply = (): void => {};
  #source: StreamSource | null = null;
  #open = true;
  #requested = false;

  get ready(): boolean {
    if (!this.#open) this.#requested = true;
    return this.#open && !this.ended;
  }

  set open(open: boolean) {
    this.#open = open;
    if (!open || !this.#requested || this.ended) return;
    this.#requested = false;
    this.#source!.onReady();
  }

  start(source: StreamSource): void {
    this.#source = source;
    source.start(this);
  }

  send(message: unknown): void {
    if (!this.#open) throw new Error("message sent under backpressure");
    this.replies.push(
      encodedWatchMethod.response.decode(
        encode(encodedWatchMethod.response, message),
      ) as WatchReply,
    );
    this.onReply();
  }

  end(): void {
    this.ended = true;
  }

  cancel(): void {
    this.#source!.onStopped();
  }

  get isGone(): boolean {
    return this.replies.at(-1)?.outcome === Outcome.compacted;
  }

  get events(): string[] {
    return formatEvents(this.replies);
  }
}

/** Formats events as "7 key=value<previous value", or "7 key" for a deletion. */
export function formatEvents(replies: readonly WatchReply[]): string[] {
  return replies.flatMap(({ events }) =>
    events.map(({ entry, previous }) => {
      const now = entry.version === 0 ? "" : `=${text(entry.value)}`;
      const before = previous === null ? "" : `<${text(previous.value)}`;
      return `${entry.modRevision} ${text(entry.key)}${now}${before}`;
    }),
  );
}

export const keyRange = (key: string): Range => ({ key: bytes(key), end: new Uint8Array(0) });
