import { maxFlushMs } from "../clerk/options.js";
import type { ValueCodec } from "../clerk/values/codecs.js";
import type { nodeTables, SettingsOf } from "../cluster/settings.js";
import { ConfigError } from "../lib/configError.js";
import { keepProcessAlive, realEnvironment, settleWithin } from "../lib/environment.js";
import { formatValue } from "../lib/errors.js";
import { DirectoryLink } from "./directoryLink.js";
import {
  ReplicatedMachine,
  type ReplicaCallOptions,
  type ReplicaCalls,
} from "./machine/replicatedMachine.js";
import type { StateMachine } from "./machine/stateMachine.js";
import {
  checkOptions,
  embedOptionNames,
  type EmbedOptions,
  type WorkerOptions,
  isClient,
  resolveOptions,
} from "./options.js";
import { PublicHandle } from "./publicHandle.js";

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
  /** The state machine, in its initial state. Each start needs a new object. */
  readonly stateMachine: StateMachine<Command, Result>;
  /**
   * Encodes commands for the log. It must also decode the commands that earlier versions of your application wrote.
   * Default: JSON. Results need no codec, because each replica computes its own.
   */
  readonly codec?: ValueCodec<Command> | undefined;
  /**
   * How long to wait if another process has locked `dataDir`, in ms, as in a deployment that starts the new process
   * before it stops the old one. May be `Infinity`. Default: 0.
   */
  readonly lockTimeoutMs?: number | undefined;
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
 * instances. The cluster forms and grows as with `startNode`, but every instance is a member, and has one process.
 *
 * @throws TypeError if the state machine or the codec lacks a method, or if the state machine has been used before.
 * @throws Error if `restore`, `apply` or the codec throws while the state is loaded. The data is intact.
 * @throws StateDivergedError if the replica has stopped with that error before, and still has the same directory.
 * @throws ConfigError, StorageError or RpcError: see `startNode`.
 */
export async function startReplica<Command, Result>(
  options: StartReplicaOptions<Command, Result>,
): Promise<Replica<Command, Result>> {
  checkOptions("startReplica", options, {
    ...embedOptionNames,
    stateMachine: true,
    codec: true,
    lockTimeoutMs: true,
  });
  const { lockTimeoutMs = 0, signal } = options;
  if (typeof lockTimeoutMs !== "number" || !(lockTimeoutMs >= 0))
    throw new ConfigError(
      "lockTimeoutMs",
      0,
      `expected 0 or more, not ${formatValue(lockTimeoutMs)}`,
    );
  const resolved = resolveOptions(options);
  if (isClient(resolved)) {
    const { address, peers } = resolved.network!;
    throw new ConfigError(
      "peers",
      0,
      `must include this replica's address, ${address}, but lists ${peers.join(", ")}`,
    );
  }
  signal?.throwIfAborted();
  return new Replica(options, resolved).open(signal);
}

/**
 * A replica of a state machine that runs inside the application. See `startReplica`. It is an `EventEmitter` of
 * `NodeEvents`. While it is idle, it keeps the process alive only if it has a port.
 */
export class Replica<Command, Result>
  extends PublicHandle
  implements ReplicaCalls<Command, Result>
{
  readonly #machine: ReplicatedMachine<Command, Result>;
  readonly #proposals = new Set<Promise<Result>>();

  /** @internal */
  constructor(options: StartReplicaOptions<Command, Result>, resolved: WorkerOptions) {
    const { stateMachine, codec, log, lockTimeoutMs = 0 } = options;
    const machine = new ReplicatedMachine(stateMachine, codec, {
      onFailure: (error) => link.fail(error),
      onSnapshotError: (error) => this.warn("snapshotError", error),
    });
    const link: DirectoryLink = new DirectoryLink({
      options: resolved,
      log,
      machine,
      lockTimeoutMs,
    });
    super(link);
    this.#machine = machine;
  }

  propose(command: Command, options?: ReplicaCallOptions): Promise<Result> {
    const result = this.#machine.propose(command, options);
    this.#proposals.add(result);
    return keepProcessAlive(result.finally(() => this.#proposals.delete(result)));
  }

  readBarrier(options?: ReplicaCallOptions): Promise<void> {
    return keepProcessAlive(this.#machine.readBarrier(options));
  }

  protected override async closeClients(nodeStopping: AbortSignal, failure?: Error): Promise<void> {
    if (this.#proposals.size > 0)
      await settleWithin(realEnvironment, maxFlushMs, this.#proposals, nodeStopping);
    this.#machine.close(failure);
  }
}
