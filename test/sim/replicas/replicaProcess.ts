import { EventEmitter } from "node:events";
import type { Socket } from "node:net";
import type { MessagePort } from "node:worker_threads";
import { ClerkError } from "../../../clerk/clerkError.js";
import { ClusterNode, type NodeConfig } from "../../../cluster/node/clusterNode.js";
import { CustomApplication } from "../../../embed/machine/customApplication.js";
import { ReplicatedMachine } from "../../../embed/machine/replicatedMachine.js";
import {
  createPortSocket,
  openSingleChannel,
  threadRpcOptions,
} from "../../../embed/portSocket.js";
import { delay, type RaftEnvironment } from "../../../lib/environment.js";
import type { StorageFs } from "../../../lib/files/storageFs.js";
import { silentLogger } from "../../../lib/logger.js";
import { firstMembers } from "../../../raft/core/members.js";
import { RpcProvider } from "../../../rpc/rpcProvider.js";
import { toAddress, type MachineContext } from "../identity/context.js";
import { check } from "../identity/histories.js";
import { dataDir, settings } from "../identity/machineProcess.js";
import { port, toHostName, type SimProcess } from "../sockets/simTcp.js";
import { injectedBug, Journal, type Sequence } from "./journal.js";

export interface ReplicaContext extends Pick<
  MachineContext,
  "clock" | "prng" | "trace" | "sockets" | "count" | "fail"
> {
  readonly size: number;
  readonly sequence: Sequence;
}

/** One run of an application with a custom state machine: both threads, and the port between them. */
export class ReplicaProcess implements SimProcess {
  readonly endpoint: number;
  readonly journal: Journal;
  hasExited = false;
  isLoaded = false;
  /** The application's thread receives nothing before this time. */
  busyUntil = 0;
  readonly #context: ReplicaContext;
  readonly #environment: RaftEnvironment;
  readonly #replica: ReplicatedMachine<number, number>;

  /** @param exit ends the process. */
  constructor(id: number, context: ReplicaContext, exit: () => void) {
    const { clock, prng, count, sequence } = context;
    const setTimer = (ms: number, task: () => void) => clock.after(ms, () => this.run(task));
    const schedule = (task: () => void): void => void setTimer(prng.between(0, 1), task);
    const environment = { now: () => clock.now, random: prng.float, setTimer, schedule };
    this.endpoint = id;
    this.#context = context;
    this.#environment = environment;
    this.journal = new Journal({
      count,
      work: () => delay(environment, prng.between(0, prng.chance(0.02) ? 200 : 2)),
      onApplied: (items) => this.#guard(async () => sequence.checkApplied(items)),
    });
    this.#replica = new ReplicatedMachine(this.journal, undefined, {
      environment,
      onSnapshotError: () => count("snapshot error reported"),
      // The node runs on for a moment, and must not make the loss of a command permanent.
      onFailure: (error) =>
        error.cause === injectedBug ? setTimer(prng.between(0, 500), exit) : context.fail(error),
    });
  }

  run(task: () => void): void {
    if (this.hasExited) return;
    this.#context.sockets.enter(this);
    task();
  }

  start(fs: StorageFs): void {
    this.#guard(async () => {
      const application = new CustomApplication(this.#replica.custom);
      const node = await ClusterNode.start(this.#configure(fs), application);
      // The promises of a crashed process still settle, with errors from its unmounted disk.
      node.onFailure = (error) => this.run(() => this.#context.fail(error));
      const [near, far] = this.#createPorts();
      const provider = new RpcProvider(threadRpcOptions);
      provider.notifyService(application);
      provider.accept(far);
      this.isLoaded = await this.#replica.start(openSingleChannel(() => near)).then(
        () => true,
        () => false,
      );
    });
  }

  propose(command: number, timeoutMs: number): void {
    const { sequence, count, trace, clock } = this.#context;
    const onError = (error: Error): void => {
      count(error instanceof ClerkError ? error.code : error.name);
      if (!(error instanceof ClerkError && error.mayHaveHappened)) sequence.checkDropped(command);
    };
    const onResult = (position: number): void => {
      trace.add(clock.now, `replica ${this.endpoint}`, `command ${command} is at ${position}`);
      sequence.checkResult(command, position);
    };
    this.#guard(() => this.#replica.propose(command, { timeoutMs }).then(onResult, onError));
  }

  read(): void {
    const { acknowledged } = this.#context.sequence;
    const onBarrier = (): void => {
      const { items, isTorn } = this.journal;
      check(!isTorn, "a read saw a command half applied");
      check(items.length >= acknowledged, `a read saw ${items.length} of ${acknowledged} commands`);
    };
    this.#guard(() => this.#replica.readBarrier().then(onBarrier, () => {}));
  }

  #guard(task: () => Promise<void>): void {
    this.run(
      () => void task().catch((error: Error) => this.hasExited || this.#context.fail(error)),
    );
  }

  #configure(fs: StorageFs): NodeConfig {
    const [id, environment] = [this.endpoint, this.#environment];
    const listed = Array.from({ length: this.#context.size }, (_, at) => ({
      id: at,
      addresses: [toAddress(at)],
    }));
    const source = { name: "peers", line: 0 };
    return {
      bootstrap: {
        id,
        host: toHostName(id),
        port,
        addresses: [toAddress(id)],
        members: firstMembers(listed),
        seeds: [],
        nodes: [],
        source,
      },
      dataDir,
      newNode: "join",
      settings: {
        ...settings,
        replica: { snapshotLogBytes: 512, trailingEntries: 2, stateCheckMs: 300 },
      },
      log: silentLogger,
      version: "",
      wallClock: () => Math.floor(environment.now()),
      simulation: {
        environment,
        storage: { fs, schedule: environment.schedule, every: () => () => {} },
        resolveAddress: async (host) => host,
        onRunning() {},
      },
    };
  }

  /** Returns the application's end, and then the node's. */
  #createPorts(): [Socket, Socket] {
    const { clock, prng } = this.#context;
    const [near, far] = [new EventEmitter(), new EventEmitter()];
    const connect = (from: EventEmitter, to: EventEmitter): Socket => {
      let arrival = 0;
      const postMessage = (bytes: ArrayBuffer): void => {
        arrival =
          Math.max(arrival, clock.now, to === near ? this.busyUntil : 0) + prng.between(0.01, 0.5);
        this.#environment.setTimer(arrival - clock.now, () => to.emit("message", bytes));
      };
      return createPortSocket(
        Object.assign(from, {
          postMessage,
          close() {},
          ref() {},
          unref() {},
        }) as unknown as MessagePort,
      );
    };
    return [connect(near, far), connect(far, near)];
  }
}
