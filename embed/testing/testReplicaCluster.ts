import type { ValueCodec } from "../../clerk/codecs.js";
import { ClusterNode } from "../../cluster/node/clusterNode.js";
import type { NodeSettings } from "../../cluster/settings.js";
import { CustomApplication, readCustomSettings } from "../machine/customApplication.js";
import { type CustomServer } from "../machine/customServer.js";
import { ReplicatedMachine, type ReplicaCalls } from "../machine/replicatedMachine.js";
import type { StateMachine } from "../machine/stateMachine.js";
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

  /**
   * Stops all nodes and deletes their data. Idempotent.
   * @throws the first failure of a node, such as a detected divergence or an exception from `restore`.
   */
  override async close(): Promise<void> {
    // A node does not stop while it waits for a state machine's snapshot.
    for (const replica of this.#replicas) replica?.close();
    await super.close();
    if (this.failure !== null) throw this.failure;
  }

  protected async startNode(id: number): Promise<ClusterNode<CustomServer>> {
    const { stateMachine, codec } = this.#options;
    const config = { ...(await this.nodeConfig(id)), isEmbedded: true };
    const fail = (cause: Error): void => {
      this.failure ??= new Error(`node ${id} failed: ${cause.message}`, { cause });
      replica.close(cause);
      if (this.#replicas[id] === replica) this.crash(id).catch(() => {});
    };
    const replica = new ReplicatedMachine(stateMachine(id), codec, fail);
    this.#replicas[id] = replica;
    let node: ClusterNode<CustomServer> | undefined;
    try {
      node = await ClusterNode.start(config, new CustomApplication(replica.custom));
      node.onFailure = fail;
      await replica.whenLoaded();
      return node;
    } catch (error) {
      replica.close();
      await node?.stop();
      throw error;
    }
  }
}
