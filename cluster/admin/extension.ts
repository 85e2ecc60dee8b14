import type { NodeStatus, ServerStatus } from "../../proto/nodeStatus.js";
import type { Handler } from "./http/adminServer.js";
import type { MetricFamily } from "./metrics.js";
import type { Figure } from "./apiTypes.js";

/** What an application adds to the admin port. */
export interface AdminExtension {
  /** By path. */
  readonly routes: Record<string, Handler>;
  getMetrics(): MetricFamily[];
  /** Replaces the figures about the log. `status` is the leader's if possible. */
  getUsage(status: ServerStatus, nodes: readonly NodeStatus[]): Figure[];
}
