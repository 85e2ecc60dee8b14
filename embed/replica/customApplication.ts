import type { Application } from "../../cluster/node/application.js";
import { headBytes, withHead } from "../../cluster/replica/entries.js";
import { opaqueKind } from "../../cluster/replica/opaqueState.js";
import type { PendingRequest } from "../../cluster/replica/pendingRequests.js";
import { RequestError } from "../../cluster/replica/requestError.js";
import type { ReplicaServerConfig } from "../../cluster/replicaServer.js";
import { findConflict, nodeTables } from "../../cluster/settings.js";
import { SettingsSchema } from "../../config/settings.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import { CustomServer, type ServerOwner } from "./customServer.js";
import { Link, type CustomMachine, type MachineCalls, type NodeCalls } from "./link.js";
import { RemoteMachine } from "./remoteMachine.js";

const schema = new SettingsSchema(nodeTables, (settings) =>
  settings.replica.commandCodec === "boost"
    ? [["commandCodec"], "commandCodec=boost applies only to the key-value store"]
    : findConflict(settings),
);
/** Reads and validates a replica's settings: see `SettingsSchema.read`. */
export const readCustomSettings = schema.read.bind(schema);

/**
 * The node's end of the link to a state machine. The application enforces the deadlines.
 *
 * A node without a cluster may be restarted with another server. Calls are therefore held until a server has applied
 * something.
 */
export class CustomApplication implements Application<CustomServer>, NodeCalls, ServerOwner {
  readonly name: string;
  readCount = 0;
  readonly #custom: CustomMachine;
  readonly #link: Link<MachineCalls>;
  readonly #calls = new Map<number, MprpcController>();
  /** Null once the server is final. */
  #held: Map<number, () => void> | null = new Map();
  #server!: CustomServer;

  constructor(custom: CustomMachine) {
    // The store's name has no colon.
    this.name = `custom:${custom.name}`;
    this.#custom = custom;
    this.#link = new Link(custom.port, () => this);
  }

  createServer(config: ReplicaServerConfig): CustomServer {
    if (this.#link.isClosed) throw new Error("the replica's ID has changed: start it again");
    const machine = new RemoteMachine(this.#link, config.persister, this.#custom.hashVersion);
    return (this.#server = new CustomServer(config, machine, this));
  }

  onProgress(): void {
    const held = this.#held;
    this.#held = null;
    if (held !== null) for (const start of held.values()) start();
  }

  onStop(): void {
    // Don't wait for the application, whose `apply` may never return.
    if (this.#server.machine.isUsed) this.#link.close();
  }

  propose(callId: number, bytes: Uint8Array): void {
    const again = (): void => this.propose(callId, bytes);
    if (this.#held !== null) return void this.#held.set(callId, again);
    const request = this.#addRequest(callId, (error) => {
      // These are certain to have had no effect, and may succeed later.
      if (error.reason === "overloaded" || error.reason === "diskFull")
        return this.#retry(callId, again);
      // The application learns of a shutdown separately, with its cause.
      if (!this.#server.raft.isRunning) return;
      const failure = error.mayHaveHappened ? "RESULT_LOST" : "INVALID_ARGUMENT";
      this.#link.notify("settle", callId, failure, error.message);
    });
    const command = withHead(opaqueKind, 0, bytes.length);
    command.set(bytes, headBytes);
    const applied = (): void => request.finish(null);
    const proposal = { request, command, leaderOnly: false, output: callId, applied };
    this.#server.proposals.propose(proposal);
  }

  read(callId: number): void {
    const again = (): void => this.read(callId);
    if (this.#held !== null) return void this.#held.set(callId, again);
    const request = this.#addRequest(callId);
    this.#server.reads.whenRecent(0, (ageMs) => {
      if (request.isFinished) return;
      request.finish(null);
      if (ageMs < 0) return this.#retry(callId, again);
      this.readCount++;
      void this.#server.machine.flush();
      this.#link.notify("settle", callId, null, "");
    });
  }

  cancel(callId: number): void {
    this.#held?.delete(callId);
    this.#calls.get(callId)?.startCancel();
  }

  async whenLoaded(): Promise<void> {
    const { raft, state, machine } = this.#server;
    await new Promise<void>((resolve) => state.whenApplied(raft.recoveredCommitIndex, resolve));
    if (raft.recoveredCommitIndex > 0) await machine.flush();
  }

  writeChunk(id: number, chunk: Uint8Array): Promise<boolean> {
    return this.#server.machine.writeChunk(id, chunk);
  }

  readChunk(): Promise<Uint8Array | null> {
    return this.#server.machine.readChunk();
  }

  /** @param failed is not called if the application has canceled the call. */
  #addRequest(callId: number, failed?: (error: RequestError) => void): PendingRequest<null> {
    const controller = new MprpcController();
    this.#calls.set(callId, controller);
    const request = this.#server.requests.add<null>(controller, (reply) => {
      this.#calls.delete(callId);
      if (reply instanceof RequestError && !controller.isCanceled()) failed?.(reply);
    });
    request.timeLeftMs = Infinity;
    return request;
  }

  #retry(callId: number, attempt: () => void): void {
    const wait = this.#addRequest(callId);
    this.#server.requests.retry(wait, () => {
      wait.finish(null);
      if (!wait.controller.isCanceled()) attempt();
    });
  }
}
