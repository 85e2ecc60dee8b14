import type { MessagePort } from "node:worker_threads";
import type { Activity } from "../../cluster/admin/loadMeter.js";
import { createPolicyWithoutUsers, type AccessPolicy } from "../../cluster/auth/accessPolicy.js";
import type { Application } from "../../cluster/node/application.js";
import { replicaDefaults } from "../../cluster/options.js";
import { hasHead, headBytes, withHead } from "../../cluster/replica/entries.js";
import type { PendingRequest } from "../../cluster/replica/pendingRequests.js";
import { RequestError } from "../../cluster/replica/requestError.js";
import { ReplicaServer, type ReplicaServerConfig } from "../../cluster/replicaServer.js";
import { findConflict, nodeTables } from "../../cluster/settings.js";
import { SettingsSchema } from "../../config/settings.js";
import { formatBytes } from "../../lib/bytes.js";
import { delay, type Timer } from "../../lib/environment.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { Link, type MachineCalls, type NodeCalls } from "./link.js";
import { commandKind, RemoteMachine } from "./remoteMachine.js";

/** How the node's thread reaches the application's state machine. */
export interface CustomMachine {
  readonly name: string;
  /** See `RawStateMachine.hashVersion`. */
  readonly hashVersion: number;
  readonly port: MessagePort;
}

const backlogCheckMs = 1_000;
/** The log may grow by this multiple of `maxSnapshotLogBytes` while the state machine is behind. */
const maxBacklogShare = 4;

export function createCustomApplication(custom: CustomMachine): Application<CustomServer> {
  // The store's name has no colon.
  return {
    name: `custom:${custom.name}`,
    createServer: (config) => new CustomServer(config, custom),
  };
}

const schema = new SettingsSchema(nodeTables, (settings) =>
  settings.replica.commandCodec === "boost"
    ? [["commandCodec"], "commandCodec=boost applies only to the key-value store"]
    : findConflict(settings),
);
/** Reads and validates a replica's settings: see `SettingsSchema.read`. */
export const readCustomSettings = schema.read.bind(schema);

/** Replicates the state machine of `startReplica`. Its only client is the application, which enforces the deadlines. */
export class CustomServer extends ReplicaServer<RemoteMachine> implements NodeCalls {
  readonly access: AccessPolicy;
  readonly #link: Link<MachineCalls>;
  readonly #calls = new Map<number, MprpcController>();
  #readCount = 0;
  #cancelCheck: Timer | undefined;

  constructor(config: ReplicaServerConfig, { port, hashVersion }: CustomMachine) {
    const link = new Link<MachineCalls>(port, () => this);
    const machine = new RemoteMachine(link, config.persister, hashVersion);
    const factory = { create: () => machine, restore: machine.restore.bind(machine) };
    super(config, { ...replicaDefaults, ...config.options }, factory);
    this.access = createPolicyWithoutUsers(this.options.allowAnonymous);
    this.#link = link;
    this.#watchBacklog(0, config.persister.logBytes);
  }

  getActivity(): Activity {
    return { readCount: this.#readCount };
  }

  canForward(command: Uint8Array): boolean {
    return hasHead(command) && command[0] === commandKind;
  }

  override async stop(): Promise<void> {
    this.#cancelCheck?.();
    // Don't wait for the application, whose `apply` may never return.
    this.#link.close();
    await super.stop();
  }

  propose(callId: number, bytes: Uint8Array): void {
    const request = this.#addRequest(callId, (error) => {
      // These are certain to have had no effect, and may succeed later.
      if (error.reason === "overloaded" || error.reason === "diskFull")
        return this.#retry(callId, () => this.propose(callId, bytes));
      const failure = error.mayHaveHappened ? "RESULT_LOST" : "INVALID_ARGUMENT";
      this.#link.notify("settle", callId, failure, error.message);
    });
    const command = withHead(commandKind, 0, bytes.length);
    command.set(bytes, headBytes);
    const applied = (): void => request.finish(null);
    this.proposals.propose({ request, command, leaderOnly: false, output: callId, applied });
  }

  read(callId: number): void {
    const request = this.#addRequest(callId);
    this.reads.whenRecent(0, (ageMs) => {
      if (request.isFinished) return;
      request.finish(null);
      if (ageMs < 0) return this.#retry(callId, () => this.read(callId));
      this.#readCount++;
      void this.machine.flush();
      this.#link.notify("settle", callId, null, "");
    });
  }

  cancel(callId: number): void {
    this.#calls.get(callId)?.startCancel();
  }

  async whenLoaded(): Promise<void> {
    const { raft, state, environment } = this;
    while (!raft.isRunning) await delay(environment, 1);
    await new Promise<void>((resolve) => state.whenApplied(raft.recoveredCommitIndex, resolve));
    await this.machine.flush();
  }

  writeChunk(id: number, chunk: Uint8Array): Promise<boolean> {
    return this.machine.writeChunk(id, chunk);
  }

  readChunk(): Promise<Uint8Array | null> {
    return this.machine.readChunk();
  }

  protected override onProgress(): void {
    super.onProgress();
    void this.machine.flush();
  }

  /** @param failed is not called if the application has canceled the call. */
  #addRequest(callId: number, failed?: (error: RequestError) => void): PendingRequest<null> {
    const controller = new MprpcController();
    this.#calls.set(callId, controller);
    const request = this.requests.add<null>(controller, (reply) => {
      this.#calls.delete(callId);
      if (reply instanceof RequestError && !controller.isCanceled()) failed?.(reply);
    });
    request.timeLeftMs = Infinity;
    return request;
  }

  #retry(callId: number, attempt: () => void): void {
    const wait = this.#addRequest(callId);
    this.requests.retry(wait, () => {
      wait.finish(null);
      if (!wait.controller.isCanceled()) attempt();
    });
  }

  /** The log is held in memory and can't be compacted before it is applied, so a state machine must keep up on average. */
  #watchBacklog(commitIndex: number, caughtUpLogBytes: number): void {
    this.#cancelCheck = this.environment.setTimer(backlogCheckMs, () => {
      const { logBytes } = this.persister;
      const base = this.lastApplied >= commitIndex ? logBytes : caughtUpLogBytes;
      if (logBytes - base <= maxBacklogShare * this.options.maxSnapshotLogBytes)
        return this.#watchBacklog(this.raft.isRunning ? this.raft.status().commitIndex : 0, base);
      const problem = `the state machine is ${formatBytes(logBytes - base)} of commands behind the log`;
      this.onFailure(new Error(`${problem}: check that apply returns, and is fast enough`));
    });
  }
}
