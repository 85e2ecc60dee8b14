import type { NodeStatus, ServerStatus } from "../../proto/nodeStatus.js";
import type { Figure } from "./apiTypes.js";
import type { Handler } from "./http/adminServer.js";
import type { MetricFamily } from "./metrics.js";

/** What an application adds to the admin port. */
export interface AdminExtension {
  /** Additional request handlers, by URL path. They show data, so they need a login. */
  readonly routes: Record<string, Handler>;
  getMetrics(): MetricFamily[];
  /**
   * Returns the usage figures to show in place of the default ones, which describe the log. `status` is the leader's if
   * possible.
   */
  getUsage(status: ServerStatus, nodes: readonly NodeStatus[]): Figure[];
}
