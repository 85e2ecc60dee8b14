import type { raftKVRpcProctoc } from "../../proto/index.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { AccessControl } from "../access/accessControl.js";
import type { KvOptions } from "../options.js";
import type { AppliedState } from "./appliedState.js";
import type { BusyKeys } from "./busyKeys.js";
import type { DataLimit } from "./dataLimit.js";
import type { LinearizableReads } from "./linearizableReads.js";
import type { LogClock } from "./logClock.js";
import type { NewLeader } from "./newLeader.js";
import type { Proposals } from "./proposals.js";
import type { Redirects } from "./redirects.js";
import type { StateChecks } from "./stateChecks.js";

export type LoadReport = raftKVRpcProctoc.NodeLoad.$Properties;

export interface PortSecurity {
  readonly certificateExpiresAtMs: number;
  readonly caExpiresAtMs: number;
  /** The port also takes connections without TLS. */
  readonly insecure: boolean;
}

export interface BackupReport {
  /** When a backup was last complete, in ms since 1970; 0: not since the node started. */
  readonly lastBackupMs: number;
  /** Why the last scheduled backup has failed; empty if it has not. */
  readonly backupProblem: string;
}

/** What the services of a node have in common. */
export interface ServiceParts {
  readonly raft: Raft;
  readonly persister: Persister;
  readonly options: KvOptions;
  readonly environment: RaftEnvironment;
  readonly state: AppliedState;
  readonly clock: LogClock;
  readonly dataLimit: DataLimit;
  readonly redirects: Redirects;
  readonly proposals: Proposals;
  readonly reads: LinearizableReads;
  readonly access: AccessControl;
  readonly newLeader: NewLeader;
  readonly checks: StateChecks;
  readonly security: () => PortSecurity;
  readonly busyKeys: BusyKeys;
  readonly backups: () => BackupReport;
  /** What the node has done in the last seconds; null when nobody measures it. */
  readonly load: () => LoadReport | null;
}

/**
 * The most bytes of unanswered requests on one connection. All clients share the log, where a small
 * write waits for the large ones before it. A disk and a network take 8 MiB in some 50 ms.
 */
export const maxRequestBytesInFlight = 8 * 1024 * 1024;
