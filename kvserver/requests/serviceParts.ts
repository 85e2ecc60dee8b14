import type { mprpc } from "../../proto/index.js";
import type { RaftEnvironment } from "../../lib/environment.js";
import type { Persister } from "../../raft/persister/persister.js";
import type { Raft } from "../../raft/raft.js";
import type { AccessControl } from "./accessControl.js";
import type { KvOptions } from "../options.js";
import type { AppliedState } from "../../cluster/replica/appliedState.js";
import type { BusyKeys } from "./busyKeys.js";
import type { DataLimit } from "./dataLimit.js";
import type { LinearizableReads } from "../../cluster/replica/linearizableReads.js";
import type { LogClock } from "../../cluster/replica/logClock.js";
import type { PendingRequests } from "../../cluster/replica/pendingRequests.js";
import type { Proposals } from "../../cluster/replica/proposals.js";
import type { Redirects } from "../../cluster/replica/redirects.js";
import type { StateChecks } from "../../cluster/replica/stateChecks.js";

export type LoadReport = mprpc.maintenance.v1.NodeLoad.$Properties;

export interface PortSecurity {
  readonly certificateExpiresAtMs: number;
  readonly caExpiresAtMs: number;
  /** True if the port also accepts plaintext connections. */
  readonly insecure: boolean;
}

export interface BackupReport {
  /** When the last backup completed, in Unix ms; 0 if none since the node started. */
  readonly lastBackupMs: number;
  /** The error from the last scheduled backup; empty if it did not fail. */
  readonly backupProblem: string;
}

/** Dependencies shared by a node's services. */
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
  readonly requests: PendingRequests;
  readonly checks: StateChecks;
  readonly security: () => PortSecurity;
  /** See `StatusReply.WaitingFor`. */
  readonly waitingFor: () => string;
  readonly busyKeys: BusyKeys;
  readonly backups: () => BackupReport;
  /** Returns recent load metrics, or null if load is not being measured. */
  readonly load: () => LoadReport | null;
}

/**
 * Limit on in-flight request bytes per connection. It bounds head-of-line blocking in the shared log, where a small
 * write waits behind large ones: writing and replicating 8 MiB takes about 50 ms.
 */
export const maxRequestBytesInFlight = 8 * 1024 * 1024;
