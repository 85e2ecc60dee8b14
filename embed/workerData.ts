/** What the node's thread starts with, and how its errors reach the application. All else is in proto/embedded.proto. */

import type { MessagePort } from "node:worker_threads";
import { RemovedError } from "../cluster/node/removedError.js";
import { StateDivergedError } from "../cluster/replica/stateChecks.js";
import { ConfigError } from "../lib/configError.js";
import { asError } from "../lib/errors.js";
import { StorageError } from "../lib/files/storageError.js";
import { SplitBrainError } from "../lib/splitBrainError.js";
import { RpcError } from "../rpc/status.js";
import type { WorkerOptions } from "./options.js";

export interface WorkerData {
  readonly options: WorkerOptions;
  /** Undefined for the key-value store. */
  readonly custom: CustomMachine | undefined;
  /** How long to wait for a directory that is locked. */
  readonly lockTimeoutMs: number;
  /** For a takeover, the `NodeState.store_id` that the process has been using. If it is empty, a store may be created. */
  readonly storeId: string;
  /** See `StorageConfig.commitIndex`. */
  readonly commitIndex: number;
  readonly hasLogger: boolean;
  /** Carries the `WorkerThread` and `MachineDriver` services. Each port that is posted later connects to the node. */
  readonly port: MessagePort;
}

/** Describes a state machine that runs in the application's thread. */
export interface CustomMachine {
  readonly name: string;
  /** See `RawStateMachine.hashVersion`. */
  readonly hashVersion: number;
  /**
   * The index of the last command that `apply` has finished, in shared memory, so that the node can read it even while
   * the application's thread is blocked.
   */
  readonly progress: Float64Array;
}

interface EncodedError {
  readonly message: string;
  readonly stack: string | undefined;
  readonly cause: EncodedError | undefined;
  readonly properties: { readonly name: string };
}

const errorClasses: Readonly<Record<string, { readonly prototype: Error }>> = {
  ConfigError,
  RemovedError,
  RpcError,
  SplitBrainError,
  StateDivergedError,
  StorageError,
  RangeError,
  TypeError,
};

const maxCauses = 4;

/** Keeps the class, and the properties with primitive values, such as `code`. */
export function encodeError(thrown: unknown): string {
  return thrown === undefined ? "" : toJson(flatten(thrown));
}

export function decodeError(text: string): Error | undefined {
  return text === "" ? undefined : revive(JSON.parse(text) as EncodedError);
}

export function toJson(value: object): string {
  return JSON.stringify(value, (_, it: unknown) => (typeof it === "bigint" ? String(it) : it));
}

function flatten(thrown: unknown, causes = maxCauses): EncodedError {
  const error = asError(thrown);
  const { name, message, stack, cause } = error;
  const primitives = Object.entries(error).filter(([, value]) => Object(value) !== value);
  return {
    message,
    stack,
    cause: cause === undefined || causes === 0 ? undefined : flatten(cause, causes - 1),
    properties: { ...Object.fromEntries(primitives), name },
  };
}

function revive({ message, stack, cause, properties }: EncodedError): Error {
  const error = new Error(message, cause && { cause: revive(cause) });
  Object.assign(error, properties, { stack });
  return Object.setPrototypeOf(error, (errorClasses[properties.name] ?? Error).prototype) as Error;
}
