/** What the application's thread and the node's thread send each other. */
import type { MessagePort } from "node:worker_threads";
import { RemovedError } from "../cluster/node/removedError.js";
import { StateDivergedError } from "../cluster/replica/stateChecks.js";
import { ConfigError } from "../lib/configError.js";
import { asError } from "../lib/errors.js";
import type { Logger } from "../lib/logger.js";
import type { NodeStatus } from "../proto/nodeStatus.js";
import { StorageError } from "../lib/storageError.js";
import { RpcError } from "../rpc/status.js";
import type { WorkerOptions } from "./options.js";
import type { CustomMachine } from "./machine/machineLink.js";
import { SplitBrainError } from "../lib/splitBrainError.js";

/** The application to run. A custom state machine lives in the application's thread, behind `port`. */
export type ApplicationSpec =
  { readonly kind: "kv" } | ({ readonly kind: "custom" } & CustomMachine);

export interface WorkerData {
  readonly options: WorkerOptions;
  readonly application: ApplicationSpec;
  /** A shared counter of the log lines that the application's thread has yet to handle. Null without a logger. */
  readonly queuedLines: Int32Array | null;
}

export interface StatusQuery {
  /** Default: all members. */
  readonly node?: number | undefined;
  readonly probe?: boolean | undefined;
  readonly timeoutMs?: number | undefined;
}

/** The worker's methods. They never reject. */
export interface WorkerMethods {
  ready(): Promise<void>;
  status(query: StatusQuery): Promise<NodeStatus[]>;
}

export type ToWorker =
  | {
      readonly type: "call";
      readonly id: number;
      readonly method: keyof WorkerMethods;
      readonly args: readonly unknown[];
    }
  | { readonly type: "connect"; readonly port: MessagePort }
  | { readonly type: "close" };

export type FromWorker =
  | { readonly type: "started" }
  | { readonly type: "role"; readonly id: number; readonly leader: number | undefined }
  | { readonly type: "result"; readonly id: number; readonly value: unknown }
  | {
      readonly type: "log";
      readonly level: keyof Logger;
      readonly fields: object;
      readonly err: EncodedError | undefined;
      readonly message: string;
    }
  | { readonly type: "splitBrain"; readonly error: EncodedError }
  /** The last message. */
  | { readonly type: "stopped"; readonly error: EncodedError | undefined };

/** A structured clone of an error would lose its class and its properties. */
export interface EncodedError {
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

/** Keeps the properties with primitive values, such as `code`. */
export function encodeError(thrown: unknown, causes = maxCauses): EncodedError {
  const error = asError(thrown);
  const { name, message, stack, cause } = error;
  const primitives = Object.entries(error).filter(([, value]) => Object(value) !== value);
  return {
    message,
    stack,
    cause: cause === undefined || causes === 0 ? undefined : encodeError(cause, causes - 1),
    properties: { ...Object.fromEntries(primitives), name },
  };
}

export function decodeError({ message, stack, cause, properties }: EncodedError): Error {
  const error = new Error(message, cause && { cause: decodeError(cause) });
  Object.assign(error, properties, { stack });
  return Object.setPrototypeOf(error, (errorClasses[properties.name] ?? Error).prototype) as Error;
}
