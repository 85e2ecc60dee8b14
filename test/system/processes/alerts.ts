/** Evaluates the alerts in docs/alerts.yml with `promtool`. */

import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { expect } from "vitest";
import { waitTimeoutMs } from "../../support/eventually.js";
import { tempDir } from "../../support/tempDir.js";
import { hasTool } from "../../support/tools.js";

export const hasPromtool = hasTool("promtool");

const rules = new URL("../../../docs/alerts.yml", import.meta.url).pathname;
const rulesText = readFileSync(rules, "utf8");

/** These alerts legitimately fire on an overloaded machine, regardless of the test. */
const loadRelatedAlerts: ReadonlySet<string> = new Set(["MprpcManyElections", "MprpcOverload"]);

/**
 * Waits until exactly the `expected` alerts would fire if the current metrics persisted.
 * @param page admin UI address of a node.
 */
export async function expectAlerts(page: string, expected: readonly string[]): Promise<void> {
  if (!hasPromtool) return;
  let alerts: readonly string[] = [];
  let last = "";
  const scrapeAlerts = async (): Promise<readonly string[]> => {
    const metrics = await fetch(new URL("metrics", page));
    const series = toSeries(await metrics.text(), rulesText, 130);
    const text = JSON.stringify(series);
    // promtool is slow, so rerun it only when a metric used by the rules has changed.
    if (text !== last)
      alerts = (await alertsFor(series)).filter(
        (name) => expected.includes(name) || !loadRelatedAlerts.has(name),
      );
    last = text;
    return alerts;
  };
  // This also retries a failed scrape: a node at its connection limit resets a kept-alive connection after 5 s.
  await expect.poll(scrapeAlerts, { timeout: waitTimeoutMs, interval: 100 }).toEqual(expected);
}

interface Series {
  readonly series: string;
  readonly values: string;
}

/** Extends the current values of the metrics that occur in `queries` into constant series. */
export function toSeries(metrics: string, queries: string, minutes: number): Series[] {
  return metrics.split("\n").flatMap((line) => {
    const [, name, labels = "", value] = /^(\w+)(?:\{(.*)\})? (\S+)$/.exec(line) ?? [];
    if (name === undefined || !queries.includes(name)) return [];
    return [{ series: `${name}{job="mprpc",${labels}}`, values: `${value}+0x${minutes}` }];
  });
}

/** Returns the alerts that are firing at the end of the series. */
export async function alertsFor(series: readonly Series[]): Promise<string[]> {
  // promtool prints the actual result when it differs from the expected one.
  const firing = 'group by (alertname) (ALERTS{alertstate="firing"})';
  const expected = { labels: '{alertname="none"}', value: 1 };
  const test = { expr: firing, eval_time: "2h", exp_samples: [expected] };
  const output = await runPromtool([rules], series, [test]);
  const [, got] = /got:(.*)/s.exec(output) ?? [];
  if (got === undefined) throw new Error(`promtool: ${output}`);
  return [...got.matchAll(/alertname="(\w+)"/g)].map(([, name]) => name!).sort();
}

/** Runs `promtool test rules` on series with one sample per minute. Returns its output, even if a check fails. */
export async function runPromtool(
  ruleFiles: readonly string[],
  series: readonly Series[],
  checks: readonly object[],
): Promise<string> {
  const tests = [{ interval: "1m", input_series: series, promql_expr_test: checks }];
  const file = path.join(tempDir(), "test.json");
  await writeFile(
    file,
    JSON.stringify({ rule_files: ruleFiles, evaluation_interval: "1m", tests }),
  );
  return new Promise((resolve) =>
    execFile("promtool", ["test", "rules", file], (_error, stdout, stderr) =>
      resolve(stdout + stderr),
    ),
  );
}
