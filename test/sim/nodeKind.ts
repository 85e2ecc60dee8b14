/** The interfaces between a `SimCluster`, its faults and its nodes. */

import type { Members } from "../../raft/core/index.js";
import type { Prng } from "../support/prng.js";
import type { VirtualClock } from "../support/virtualClock.js";
import type { Invariants, NodeView } from "./invariants.js";
import type { NetworkTuning, SimNetwork } from "./network.js";
import type { Trace } from "./trace.js";

/** Frequency, duration and kinds of faults. */
export interface FaultTuning {
  readonly maxIntervalMs: number;
  readonly maxDurationMs: number;
  /** Minimum time between faults, which lets the cluster stabilize. */
  readonly minStableMs: number;
  /**
   * Fault names, as handled by `Faults` or `NodeKind.injectFault`. A fault targets a random node unless the last word
   * of its name is "leader" or "all". List a name twice to double its probability.
   */
  readonly kinds: readonly string[];
}

export interface MemberTuning {
  /** Maximum interval between membership changes; Infinity disables them. */
  readonly maxIntervalMs: number;
  readonly maxVoters: number;
  /** Exclusive upper bound on the IDs of added members. */
  readonly maxIds: number;
}

/** Options common to all simulated clusters. Each node kind extends them. */
export interface ClusterTuning {
  /** The initial number of nodes. */
  readonly nodes: number;
  /** Duration of the fault injection phase of `run`. */
  readonly runMs: number;
  readonly network: NetworkTuning;
  readonly faults: FaultTuning;
  readonly members: MemberTuning;
  /** Writes every event to stderr. */
  readonly printTrace?: boolean;
}

/** The node interface used by fault injection and simulated operators. */
export interface SimNode extends NodeView {
  /** True while a node with an empty disk is not yet allowed to vote. */
  readonly isJoining: boolean;
  readonly lastApplied: number;
  start(): void;
  crash(): void;
  pause(): void;
  resume(): void;
  /** Changes the rate of the node's clock. */
  drift(): void;
  transfer(target: number): void;
  changeMembers(next: Members): void;
  /** Restarts the node with the newest binary. */
  update(): void;
  /** Stops the node permanently. */
  retire(): void;
}

/** The node-specific part of a simulation. The constructor adds the initial nodes to the cluster. */
export interface NodeKind<Node> {
  /** Shell command that replays a run when the seed is appended. */
  readonly replayCommand: string;
  /** A run that exceeds this many events is considered livelocked. */
  readonly maxEvents: number;
  /** Hooks for nodes that use promises. Their pending promises are settled after each event. */
  readonly asyncHooks?: {
    /** Runs pending I/O callbacks; returns whether there were any. */
    flush(): boolean;
    /** Checks the effects of an event. An error fails the run. */
    check(): void;
  };
  /** The network endpoints of the clients. */
  readonly clientEndpoints: readonly number[];
  /** Counters merged into the run's result. */
  readonly counters: object;
  /** Creates the node for a new member, initialized with `members`. If `isNew`, it may vote immediately. */
  createNode(id: number, prng: Prng, members: Members, isNew: boolean): Node;
  getAddresses(id: number): readonly string[];
  /** Returns true if every client knows the address of at least one of these members. */
  canClientsReach(ids: readonly number[]): boolean;
  /** Injects a fault that is specific to this node kind. */
  injectFault(name: string, node: Node): void;
  setUp?(): void;
  tearDown?(): Promise<void>;
  startLoad(): void;
  /** Stops the load, and clears the faults that are specific to this kind. */
  stopLoad(): void;
  /** Checks that the cluster recovers once the faults stop, then verifies the client history. */
  checkRecovery(): void | Promise<void>;
}

/** The part of a `SimCluster` that faults and membership changes act on. */
export interface ClusterParts {
  readonly tuning: ClusterTuning;
  readonly kind: NodeKind<SimNode>;
  readonly nodes: SimNode[];
  readonly clock: VirtualClock;
  readonly network: SimNetwork;
  readonly trace: Trace;
  readonly invariants: Invariants;
  readonly operatorPrng: Prng;
  readonly hasMemberChanges: boolean;
  readonly memberChanges: { mayLoseDisk(node: SimNode): boolean };
  node(id: number): SimNode | undefined;
}
