import { MessageChannel } from "node:worker_threads";
import type { ValueCodec } from "../../clerk/values/codecs.js";
import { ClusterNode } from "../../cluster/node/clusterNode.js";
import type { NodeSettings } from "../../cluster/settings.js";
import type { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { RpcProvider } from "../../rpc/rpcProvider.js";
import { CustomApplication, readCustomSettings } from "../machine/customApplication.js";
import { type CustomServer } from "../machine/customServer.js";
import { ReplicatedMachine, type ReplicaCalls } from "../machine/replicatedMachine.js";
import type { StateMachine } from "../machine/stateMachine.js";
import { createPortSocket, openSingleChannel, threadRpcOptions } from "../portSocket.js";
import {
  LocalCluster,
  prepareCluster,
  type SharedNodeOptions,
  type TestClusterOptions,
} from "./localCluster.js";

/** The type of the commands that a state machine applies. */
export type CommandOf<Machine extends StateMachine> = Parameters<Machine["apply"]>[0];
/** The type that `propose` resolves to for a state machine. */
export type ResultOf<Machine extends StateMachine> = Awaited<ReturnType<Machine["apply"]>>;

/** Options of `startTestCluster` for a cluster that replicates your own state machine. */
export interface TestReplicaClusterOptions<
  Machine extends StateMachine,
> extends TestClusterOptions {
  /** Creates a state machine in its initial state. Called for every start of every node. */
  readonly stateMachine: (id: number) => Machine;
  /** Encodes commands for the log. Default: JSON. */
  readonly codec?: ValueCodec<CommandOf<Machine>> | undefined;
}

/** One run of one node, from its start until it stops. */
export interface TestReplica<Machine extends StateMachine> extends ReplicaCalls<
  CommandOf<Machine>,
  ResultOf<Machine>
> {
  /** The instance that this run applies commands to. Call `readBarrier` before inspecting it. */
  readonly stateMachine: Machine;
}

/** A test cluster that replicates a state machine, as `startReplica` does. */
export class TestReplicaCluster<Machine extends StateMachine> extends LocalCluster<
  CustomServer,
  NodeSettings
> {
  readonly #options: TestReplicaClusterOptions<Machine>;
  readonly #replicas: ReplicatedMachine<unknown, unknown>[] = [];

  private constructor(
    common: SharedNodeOptions<NodeSettings>,
    options: TestReplicaClusterOptions<Machine>,
  ) {
    super(common);
    this.#options = options;
  }

  /** @internal */
  static async create<Machine extends StateMachine>(
    options: TestReplicaClusterOptions<Machine>,
  ): Promise<TestReplicaCluster<Machine>> {
    if (typeof options.stateMachine !== "function")
      throw new TypeError("stateMachine must be a function, because each node needs its own state");
    const common = await prepareCluster(options, readCustomSettings);
    return new TestReplicaCluster(common, options).bootstrap();
  }

  /** Returns the latest run of a node. Once that has stopped, its calls fail with CLOSED. */
  replica(id: number): TestReplica<Machine> {
    this.checkId(id);
    return this.#replicas[id] as unknown as TestReplica<Machine>;
  }

  override stop(id: number): Promise<void> {
    this.#replicas[id]?.close();
    return super.stop(id);
  }

  override crash(id: number): Promise<void> {
    // Raft does not stop while it waits for a state machine's snapshot.
    void this.slots[id]?.server.drain();
    return super.crash(id);
  }

  /**
   * Stops all nodes and deletes their data. Idempotent.
   * @throws the first failure of a node, such as a detected divergence or an exception from the state machine.
   */
  override async close(): Promise<void> {
    for (const replica of this.#replicas) replica?.close();
    for (const node of this.slots) await node?.server.drain();
    await super.close();
    if (this.failure !== null) throw this.failure;
  }

  protected async startNode(id: number): Promise<ClusterNode<CustomServer>> {
    const { stateMachine, codec } = this.#options;
    const config = { ...(await this.nodeConfig(id)), isEmbedded: true };
    const report = (cause: Error): void => {
      this.failure ??= new Error(`node ${id} failed: ${cause.message}`, { cause });
    };
    const fail = (cause: Error): void => {
      report(cause);
      replica.close(cause);
      if (this.#replicas[id] === replica) this.crash(id).catch(() => {});
    };
    const replica = new ReplicatedMachine(stateMachine(id), codec, {
      onFailure: fail,
      onSnapshotError: report,
    });
    const application = new CustomApplication(replica.custom);
    this.#replicas[id] = replica;
    let node: ClusterNode<CustomServer> | undefined;
    try {
      node = await ClusterNode.start(config, application);
      node.onFailure = fail;
      await replica.start(this.closeFirst(connectInThread(application)));
      return node;
    } catch (error) {
      replica.close();
      await node?.stop();
      throw error;
    }
  }
}

function connectInThread(application: CustomApplication): MprpcChannel {
  const { port1, port2 } = new MessageChannel();
  const provider = new RpcProvider({ ...threadRpcOptions, onError() {} });
  provider.notifyService(application);
  provider.accept(createPortSocket(port2));
  return openSingleChannel(() => createPortSocket(port1));
}
