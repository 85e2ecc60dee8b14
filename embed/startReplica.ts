import type { ValueCodec } from "../clerk/codecs.js";
import type { nodeTables, SettingsOf } from "../cluster/settings.js";
import { NodeWorker } from "./nodeWorker.js";
import { checkOptions, embedOptionNames, type EmbedOptions } from "./options.js";
import {
  ReplicatedMachine,
  type ReplicaCallOptions,
  type ReplicaCalls,
} from "./machine/replicatedMachine.js";
import type { StateMachine } from "./machine/stateMachine.js";

/**
 * The settings of a replica. Names that end in `Ms` are in milliseconds, and those that end in `Bytes` in bytes. A
 * replica has the defaults of `mprpc-raft server`, except for `adminPort`, `heartbeatMs` and `maxConnections`: see
 * `EmbedOptions.settings`.
 *
 * Some settings constrain each other, and `maxRequestBytes` must be below 32 MiB. A violation is a `ConfigError`.
 */
export interface ReplicaSettings extends SettingsOf<typeof nodeTables> {}

/** Options of `startReplica`. `dataDir` and `stateMachine` are required. */
export interface StartReplicaOptions<Command, Result> extends EmbedOptions<ReplicaSettings> {
  /** The state machine, in its initial state. */
  readonly stateMachine: StateMachine<Command, Result>;
  /**
   * Encodes commands for the log, which outlives the version of the application that wrote it. Default: JSON. Results
   * need no codec, because each replica computes its own.
   */
  readonly codec?: ValueCodec<Command> | undefined;
}

/**
 * Starts a replica of a state machine inside this process.
 *
 * ```ts
 * const replica = await startReplica({ dataDir, address, peers, secret, stateMachine });
 * const result = await replica.propose(command);
 * await replica.readBarrier(); // the local state is now up to date
 * ```
 *
 * The state machine runs in this thread, and Raft in a worker thread, so neither a slow `apply` nor a busy application
 * causes an election. The promise resolves once the state on the local disk has been loaded, without waiting for the other
 * instances. The cluster forms and grows as with `startNode`.
 *
 * @throws TypeError if the state machine or the codec lacks a method; Error if `restore` fails.
 * @throws ConfigError, StorageError or RpcError: see `startNode`.
 */
export async function startReplica<Command, Result>(
  options: StartReplicaOptions<Command, Result>,
): Promise<Replica<Command, Result>> {
  checkOptions("startReplica", options, { ...embedOptionNames, stateMachine: true, codec: true });
  return (Replica<Command, Result>).start(options);
}

/**
 * A replica of a state machine that runs inside the application. See `startReplica`. It is an `EventEmitter` of
 * `NodeEvents`, and keeps the process alive until it is closed.
 */
export class Replica<Command, Result> extends NodeWorker implements ReplicaCalls<Command, Result> {
  readonly #machine: ReplicatedMachine<Command, Result>;

  /** @internal */
  constructor(options: StartReplicaOptions<Command, Result>) {
    const { stateMachine, codec } = options;
    const machine = new ReplicatedMachine(stateMachine, codec, (error) => this.fail(error));
    super(options, { kind: "custom", ...machine.custom });
    this.#machine = machine;
  }

  propose(command: Command, options?: ReplicaCallOptions): Promise<Result> {
    return this.#machine.propose(command, options);
  }

  readBarrier(options?: ReplicaCallOptions): Promise<void> {
    return this.#machine.readBarrier(options);
  }

  protected override load(): Promise<void> {
    return this.#machine.whenLoaded();
  }

  protected override async closeClients(failure: Error | undefined): Promise<void> {
    this.#machine.close(failure);
  }
}
