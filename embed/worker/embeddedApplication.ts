import type { Application } from "../../cluster/node/application.js";
import type { ReplicaServer } from "../../cluster/replicaServer.js";
import type { NodeSettings } from "../../cluster/settings.js";
import type { MprpcConfig } from "../../config/mprpcConfig.js";
import type { Principal } from "../../rpc/peerIdentity.js";
import type { LeaseReaper } from "./leaseReaper.js";

/** What the worker thread needs to know about the application that it runs. */
export interface EmbeddedApplication<
  Server extends ReplicaServer = ReplicaServer,
  Settings extends NodeSettings = NodeSettings,
> {
  readonly application: Application<Server, Settings>;
  /** See `SettingsSchema.read`. */
  readSettings(config: Pick<MprpcConfig, "fileName" | "options">): Settings;
  /** The user of a local connection until it logs in. */
  readonly localUser?: Principal;
  /** For an application that has leases. */
  createReaper?(dataDir: string, server: Server): LeaseReaper;
  /** Whether to keep the log short with early snapshots. This suits only a state that serves calls during a snapshot. */
  readonly snapshotsEarly?: boolean;
}
