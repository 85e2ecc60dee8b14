/**
 * The key-value server on top of a `Raft` that you wire yourself, as in the C++ original. Most applications use
 * `startNode`, which adds membership changes, encryption, backups and monitoring.
 * @module
 */

import { knownVersion } from "../cluster/knownVersion.js";
import type { Logger } from "../lib/logger.js";
import type { ApplyChan, Raft, RaftConfig } from "../raft/index.js";
import type { Persister } from "../raft/persister/index.js";
import type { RpcService } from "../rpc/index.js";
import { KvServer as Implementation } from "./kvServer.js";

/** What a `KvServer` runs on. */
export interface KvServerLayers {
  /** Created with `kvRaftConfig`, and not initialized yet. The server sets its `onSoftState`. */
  readonly raft: Raft;
  /** The instance that is passed to `raft.init`. */
  readonly persister: Persister;
  /** Default: nothing is logged. */
  readonly log?: Logger;
}

/** One node's copy of the store. It applies the log, takes snapshots, and serves Clerks and C++ clerks. */
export interface KvServer {
  /** Pass this to `raft.init`. The server consumes it. */
  readonly applyChan: ApplyChan;
  /** Register these with the `RpcProvider` that serves the node's `RaftService`. */
  readonly services: readonly RpcService[];
  /** Called if a command or a snapshot can't be applied. The server then serves no more requests. Default: a process warning. */
  onFailure: (error: Error) => void;
  /** Completes the writes that C++ clerks can't retry safely, which takes at most 7 s. Call it first in a shutdown. */
  drain(): Promise<void>;
  /** Fails the requests in flight. Stop Raft before this call, and close the persister afterwards. */
  stop(): Promise<void>;
}

/** Creates a server with the default settings. It starts serving once `raft.init` has been called. */
export const KvServer: new (layers: KvServerLayers) => KvServer = Implementation;

/**
 * Pass this to `new Raft` for a `KvServer`. Without it, the log keeps the original's format, which supports only put,
 * append and get.
 */
export const kvRaftConfig: RaftConfig = { knownVersion };
