/** A store under test, with its processes and clients. */
export interface Target {
  readonly name: string;
  /** Starts the store with no data and resolves when it is ready. */
  start(): Promise<void>;
  /** Opens `connections` sockets to the leader. Each allows any number of calls in flight. */
  connect(connections: number): Promise<Caller[]>;
  processes(): Promise<Processes>;
  /** The leader's counters since startup, or null if the store has none. */
  counters(): Promise<Counters | null>;
  stop(): Promise<void>;
}

/** A cluster that serves etcd's API. */
export interface EtcdTarget extends Target {
  /** The `host:port` of each node, starting with the leader. */
  endpoints(): Promise<string[]>;
  /** Kills one follower or all nodes. */
  kill(which: "one" | "all"): Promise<void>;
  /** Restarts the killed nodes, and resolves when they serve all their data. */
  revive(): Promise<void>;
}

export interface Caller {
  put(key: string, value: Uint8Array): Promise<unknown>;
  /** A linearizable read. */
  get(key: string): Promise<unknown>;
  close(): Promise<void>;
}

export interface Processes {
  readonly leader: number;
  readonly followers: readonly number[];
}

export interface Counters {
  readonly entries: number;
  readonly syncs: number;
}
