import type { StartMode } from "../../../cluster/node/nodeStorage.js";
import { formatAddress } from "../../../lib/address.js";
import type { MemoryDisk } from "../../support/memoryDisk.js";
import type { Prng } from "../../support/prng.js";
import type { VirtualClock } from "../../support/virtualClock.js";
import { port, toHostName } from "../sockets/simTcp.js";
import type { VirtualNode } from "../sockets/virtualNode.js";
import type { Trace } from "../trace.js";
import type { Directory, Histories } from "./histories.js";

export interface MachineContext {
  readonly clock: VirtualClock;
  readonly prng: Prng;
  readonly trace: Trace;
  readonly sockets: VirtualNode;
  readonly histories: Histories;
  /** The processes to check after the current event. */
  readonly touched: Set<{ check(): void }>;
  /** The disks that were taken out of their machines. */
  readonly oldDisks: { disk: MemoryDisk; directory: Directory; setup: Setup }[];
  readonly downMs: () => number;
  /** Records that a fault or a situation of interest has occurred. */
  readonly count: (name: string) => void;
  readonly started: (machine: number) => void;
  readonly bootstrapped: (machine: number, startedAt: number) => void;
  readonly fail: (error: Error) => void;
}

/** A machine's config file and command line. Other nodes are given as machine numbers. */
export interface Setup {
  /** The member ID; -1 until `--join` has assigned one. */
  id: number;
  /** The config file; empty with `--join`. */
  readonly listed: readonly number[];
  newNode?: StartMode;
  readonly seeds?: readonly number[];
  readonly replaces?: number | undefined;
  /** Whether `listed` is the `peers` option, and the node has to find its ID. */
  readonly isEmbedded?: boolean;
  /** For a copied directory: the running node that it was copied from. */
  readonly original?: { isReachable(): boolean };
}

export function toAddress(machine: number): string {
  return formatAddress({ host: toHostName(machine), port });
}

/** A machine, as its process sees it. */
export interface Host {
  readonly id: number;
  readonly setup: Setup | null;
  readonly disk: MemoryDisk;
  started(directory: Directory): void;
  copyStarted(): void;
  exitWith(failure: Error): void;
  exitOnProbation(error: Error): void;
  exitAsRejected(error: Error): void;
  event(what: string): void;
}
