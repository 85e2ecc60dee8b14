import { headBytes, withHead } from "../../cluster/commandHead.js";
import type { Application } from "../../cluster/node/application.js";
import { opaqueKind } from "../../cluster/opaqueState.js";
import type { PendingRequest } from "../../cluster/replica/pendingRequests.js";
import type { ReplicaServerConfig } from "../../cluster/replicaServer.js";
import { RequestError } from "../../cluster/requestError.js";
import { findConflict, nodeTables } from "../../cluster/settings.js";
import { SettingsSchema } from "../../config/settings.js";
import { MachineDriver, mprpc } from "../../proto/index.js";
import { customPrefix } from "../../proto/nodeStatus.js";
import type { MprpcController } from "../../rpc/mprpcController.js";
import { RpcError, RpcStatus } from "../../rpc/status.js";
import type { CustomMachine } from "../workerData.js";
import { CustomServer } from "./customServer.js";
import { RemoteMachine, StepQueue } from "./remoteMachine.js";

const schema = new SettingsSchema(nodeTables, findConflict);
/** Reads and validates a replica's settings: see `SettingsSchema.read`. */
export const readCustomSettings = schema.read.bind(schema);

const storeServices = new Set(["KeyValue", "KvMaintenance", "Access", "kvServerRpc"]);

type CallOutcome = mprpc.embedded.v1.CallOutcome.$Properties;
const { Kind } = mprpc.embedded.v1.CallOutcome;
const retry: CallOutcome = { kind: Kind.RETRY };

/** The node's side of a custom state machine: see `MachineDriver` in proto/embedded.proto. Its caller enforces the deadlines. */
export class CustomApplication extends MachineDriver implements Application<CustomServer> {
  readonly name: string;
  readonly #custom: CustomMachine;
  readonly #steps = new StepQueue();
  /** Undefined while the node waits for its ID. */
  #server: CustomServer | undefined;

  constructor(custom: CustomMachine) {
    super();
    this.name = customPrefix + custom.name;
    this.#custom = custom;
  }

  createServer(config: ReplicaServerConfig): CustomServer {
    const getLag = (): number => config.raft.status().commitIndex - this.#server!.lastApplied;
    const machine = new RemoteMachine(this.#steps, config, this.#custom, getLag);
    return (this.#server = new CustomServer(config, machine));
  }

  /** Makes a Clerk's call fail at once. After UNIMPLEMENTED, the Clerk would try other nodes until its deadline. */
  rejectUnknownService(name: string): RpcError | null {
    if (!storeServices.has(name)) return null;
    const text = `this cluster runs the state machine "${this.#custom.name}", not the key-value store`;
    return new RpcError(RpcStatus.FAILED_PRECONDITION, text);
  }

  override Steps() {
    return this.#steps.read();
  }

  override Complete(result: mprpc.embedded.v1.StepResult): object {
    this.#steps.complete(result);
    return {};
  }

  override async WriteChunk({ step, data }: mprpc.embedded.v1.Chunk) {
    return { wants_more: await this.#server!.machine.writeChunk(step, data) };
  }

  override async ReadChunk() {
    return { data: await this.#server!.machine.readChunk() };
  }

  override Propose(
    { call_id, command: bytes }: mprpc.embedded.v1.ProposeCommand,
    controller: MprpcController,
  ) {
    return this.#call(controller, ({ proposals }, request) => {
      const command = withHead(opaqueKind, 0, bytes.length);
      command.set(bytes, headBytes);
      const applied = (): void => request.finish({});
      proposals.propose({ request, command, leaderOnly: false, output: call_id, applied });
    });
  }

  override ReadBarrier(_: object, controller: MprpcController) {
    return this.#call(controller, (server, request) =>
      server.reads.whenRecent(0, (ageMs) => {
        if (ageMs === undefined) return request.finish(retry);
        server.readCount++;
        request.finish(this.#flush());
      }),
    );
  }

  override async Load(): Promise<CallOutcome> {
    const index = this.#server?.raft.recoveredCommitIndex ?? 0;
    if (index === 0) return {};
    await new Promise<void>((resolve) => this.#server!.state.whenApplied(index, resolve));
    return this.#flush();
  }

  #flush(): CallOutcome {
    void this.#server!.machine.flush();
    return { step: this.#steps.lastId };
  }

  #call(
    controller: MprpcController,
    start: (server: CustomServer, request: PendingRequest<CallOutcome>) => void,
  ): CallOutcome | Promise<CallOutcome> {
    const server = this.#server;
    if (server?.hasApplied !== true) return retry;
    return new Promise((resolve, reject) => {
      const request = server.requests.add<CallOutcome>(controller, (reply) => {
        if (!(reply instanceof RequestError)) resolve(reply);
        else if (server.raft.isRunning) resolve(toOutcome(reply));
        else reject(reply);
      });
      request.timeLeftMs = Infinity;
      start(server, request);
    });
  }
}

function toOutcome({ reason, mayHaveHappened, message }: RequestError): CallOutcome {
  if (reason === "overloaded" || reason === "diskFull") return retry;
  return { kind: mayHaveHappened ? Kind.RESULT_LOST : Kind.INVALID, problem: message };
}
