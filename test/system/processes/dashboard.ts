/** Evaluates the queries of docs/grafana-dashboard.json with `promtool`. */

import { readFileSync } from "node:fs";
import { expect } from "vitest";
import { eventually } from "../../support/eventually.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { hasPromtool, runPromtool, toSeries } from "./alerts.js";

const text = readFileSync(new URL("../../../docs/grafana-dashboard.json", import.meta.url), "utf8");
const { panels } = JSON.parse(text) as { panels: { targets?: { expr: string }[] }[] };
const queries = panels
  .flatMap(({ targets = [] }) => targets)
  .map(({ expr }) => expr.replaceAll("$job", "mprpc").replaceAll("$__rate_interval", "5m"));

/** Checks that every query is valid, and returns data for a leader that has a certificate and reports a finding. */
export async function expectDashboardData(cluster: ProcessCluster): Promise<void> {
  if (!hasPromtool) return;
  const metrics = await eventually("the metrics of a leader with a finding", async () => {
    const response = await fetch(`${cluster.adminUrl(await cluster.leader())}metrics`);
    const found = await response.text();
    return found.includes("mprpc_is_leader 1") && found.includes("mprpc_finding{") && found;
  });
  expect(queries.length).toBeGreaterThan(0);
  const checks = queries.map((query) => ({
    expr: `group(${query})`,
    eval_time: "10m",
    exp_samples: [{ labels: "{}", value: 1 }],
  }));
  // Prometheus adds `up` itself.
  const series = toSeries(`${metrics}\nup 1`, text, 10);
  expect(await runPromtool([], series, checks)).toContain("SUCCESS");
}
