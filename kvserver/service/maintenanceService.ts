import { crc32c } from "../../lib/crc32c.js";
import { Maintenance, type mprpc } from "../../proto/index.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import { NodeIdentity } from "../../raft/transport/nodeHandshake.js";
import { RpcError, RpcStatus } from "../../rpc/api/status.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { unavailable } from "../access/accessControl.js";
import type { Audit } from "../access/audit.js";
import { snapshotBytes, type StateCapture } from "../state/stateSnapshot.js";
import type { CapturedState } from "./appliedState.js";
import type { BackupReport, ServiceParts } from "./serviceParts.js";

/** The state of the store at one moment, for a backup. */
export interface BackupState {
  /** The last log entry in the state. */
  readonly meta: SnapshotMeta;
  /** About as many bytes will come. */
  readonly bytes: number;
  /** Each chunk is valid until the next one is asked for. */
  readonly chunks: AsyncIterable<Uint8Array>;
  /** Frees the state. Safe to repeat. */
  readonly close: () => void;
}

/** Between two looks whether the last snapshot or backup has been read. */
const pollMs = 50;
/** A backup waits for so long until it can begin. */
const maxBeginMs = 60_000;
/** A backup gives way to the next one when its client has taken nothing for so long. */
const maxIdleMs = 30_000;

export interface MaintenanceServiceConfig extends Pick<
  ServiceParts,
  "environment" | "state" | "reads" | "access" | "busyKeys" | "checks"
> {
  readonly audit: Audit;
}

/** The service `Maintenance` of one node: see proto/maintenance.proto. */
export class MaintenanceService extends Maintenance implements BackupReport {
  readonly #config: MaintenanceServiceConfig;
  lastBackupMs = 0;
  backupProblem = "";
  #capture: StateCapture | null = null;
  /** When the last chunk of `#capture` was read. */
  #readMs = 0;

  constructor(config: MaintenanceServiceConfig) {
    super();
    this.#config = config;
  }

  override async *Backup(
    { allow_stale }: mprpc.maintenance.v1.BackupRequest,
    controller: MprpcController,
  ): AsyncGenerator<mprpc.maintenance.v1.BackupPart.$Properties, void, undefined> {
    const { access, audit } = this.#config;
    this.#admit("Backup", controller);
    const { meta, bytes, chunks, close } = await this.stateForBackup({
      allowStale: allow_stale,
      goOn: () => !controller.isCanceled(),
    });
    try {
      // This node may only now have learned that the user has lost its rights.
      this.#admit("Backup", controller);
      const { name: user } = access.userOf(controller);
      audit.changed({ user, peer: controller.peer, method: "Backup" }, "sending a backup");
      let start: mprpc.maintenance.v1.BackupStart.$Properties | undefined = { ...meta, bytes };
      let crc = 0;
      for await (const state of chunks) {
        crc = crc32c(state, 0, state.length, crc);
        yield { ...(start && { start }), state, crc };
        start = undefined;
      }
      this.lastBackupMs = Date.now();
    } finally {
      close();
    }
  }

  override async BusyKeys(
    _request: mprpc.maintenance.v1.BusyKeysRequest,
    controller: MprpcController,
  ): Promise<mprpc.maintenance.v1.BusyKeysReply.$Properties> {
    this.#admit("BusyKeys", controller);
    return { keys: await this.#config.busyKeys.count() };
  }

  override StateHash(
    { index }: mprpc.maintenance.v1.StateHashRequest,
    { origin: { principal } }: MprpcController,
  ): mprpc.maintenance.v1.StateHashReply.$Properties {
    if (!(principal instanceof NodeIdentity && principal.isMember))
      throw new RpcError(RpcStatus.PERMISSION_DENIED, "only other nodes of the cluster may ask");
    return { hash: this.#config.checks.hashAt(index) };
  }

  /**
   * The state with every write that was acknowledged before this call.
   * @param allowStale if no leader answers, take the state that this node has.
   * @throws RpcError UNAVAILABLE when no leader answers, and when another backup is being made.
   */
  async stateForBackup({
    allowStale,
    goOn,
  }: {
    readonly allowStale: boolean;
    readonly goOn: () => boolean;
  }): Promise<BackupState> {
    const { reads, environment, state } = this.#config;
    const ageMs = await new Promise<number>((resolve) => reads.whenRecent(0, resolve));
    if (ageMs < 0 && !allowStale)
      throw unavailable("the cluster has no leader, so this node may lack the last writes");
    const until = environment.now() + maxBeginMs;
    for (;;) {
      // While a snapshot of another node is being installed, this node has no state.
      const captured = state.lastApplied > 0 ? state.captureForBackup() : null;
      if (captured !== null) return this.#begin(captured);
      if (environment.now() - this.#readMs > maxIdleMs) this.#capture?.close();
      if (environment.now() > until || !goOn())
        throw unavailable("this node is busy with a snapshot or another backup");
      await new Promise<void>((resolve) => environment.setTimer(pollMs, resolve));
    }
  }

  /** @throws RpcError unless an administrator asks. */
  #admit(method: string, controller: MprpcController): void {
    const refusal = this.#config.access.refusalOf("admin", method, controller);
    if (refusal !== null) throw new RpcError(refusal.status, refusal.text);
  }

  /** A scheduled backup is complete. */
  backupEnded(): void {
    this.lastBackupMs = Date.now();
    this.backupProblem = "";
  }

  #begin({ meta, capture }: CapturedState): BackupState {
    const { environment, state } = this.#config;
    this.#capture = capture;
    this.#readMs = environment.now();
    const bytes = snapshotBytes(state.machine, false);
    return { meta, bytes, chunks: this.#read(capture), close: () => capture.close() };
  }

  async *#read(capture: StateCapture): AsyncGenerator<Uint8Array, void, undefined> {
    const { state, environment } = this.#config;
    const { machine } = state;
    for (const chunk of capture) {
      yield chunk;
      this.#readMs = environment.now();
      // Otherwise the memory would hold the old and the new state.
      if (state.machine !== machine) throw unavailable("this node is getting a new state");
      if (!capture.isOpen)
        throw unavailable("the backup took too long, and the node had to take a snapshot");
    }
  }
}
