/** Asks `promtool` which alerts of docs/alerts.yml fire. */
import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { expect } from "vitest";
import { eventually } from "../support/eventually.js";
import { hasTool } from "../support/tools.js";

export const hasPromtool = hasTool("promtool");

const rules = new URL("../../docs/alerts.yml", import.meta.url).pathname;
const rulesText = readFileSync(rules, "utf8");

/** A machine that has too much to do fires these rightly, whatever the test does. */
const ofBusyMachines: ReadonlySet<string> = new Set(["MprpcManyElections", "MprpcOverload"]);

/**
 * Waits until exactly these alerts would fire if all stayed as it is.
 * @param page of a node.
 */
export async function expectAlerts(page: string, expected: readonly string[]): Promise<void> {
  if (!hasPromtool) return;
  let alerts: readonly string[] = [];
  let last = "";
  const areExpected = async (): Promise<boolean> => {
    const metrics = await fetch(new URL("metrics", page));
    const series = seriesOf(await metrics.text());
    const text = JSON.stringify(series);
    // Most metrics change all the time, those in the rules every few seconds. The tool takes longer than the node.
    if (text !== last)
      alerts = (await alertsFor(series)).filter(
        (name) => expected.includes(name) || !ofBusyMachines.has(name),
      );
    last = text;
    return alerts.join() === expected.join();
  };
  await eventually("the alerts", areExpected).catch(() => {});
  expect(alerts).toEqual(expected);
}

interface Series {
  readonly series: string;
  readonly values: string;
}

/** Two hours of the metrics that the rules name, if all stayed as it is. */
function seriesOf(metrics: string): Series[] {
  return metrics.split("\n").flatMap((line) => {
    const [, name, labels = "", value] = /^(mprpc_\w+)(?:\{(.*)\})? (\S+)$/.exec(line) ?? [];
    if (name === undefined || !rulesText.includes(name)) return [];
    return [{ series: `${name}{job="mprpc",${labels}}`, values: `${value}+0x130` }];
  });
}

/** The alerts that fire after these two hours. */
export async function alertsFor(series: readonly Series[]): Promise<string[]> {
  // The tool compares with what it is told to expect, and prints what it got.
  const firing = 'group by (alertname) (ALERTS{alertstate="firing"})';
  const expected = { labels: '{alertname="none"}', value: 1 };
  const test = { expr: firing, eval_time: "2h", exp_samples: [expected] };
  const tests = [{ interval: "1m", input_series: series, promql_expr_test: [test] }];
  const folder = await mkdtemp(path.join(tmpdir(), "mprpc-alerts-"));
  try {
    const file = path.join(folder, "test.json");
    const text = JSON.stringify({ rule_files: [rules], evaluation_interval: "1m", tests });
    await writeFile(file, text);
    const output = await outputOf("promtool", ["test", "rules", file]);
    const [, got] = /got:(.*)/s.exec(output) ?? [];
    if (got === undefined) throw new Error(`promtool: ${output}`);
    return [...got.matchAll(/alertname="(\w+)"/g)].map(([, name]) => name!).sort();
  } finally {
    await rm(folder, { recursive: true });
  }
}

/** The program fails, because it got something else than it was told to expect. */
function outputOf(program: string, args: readonly string[]): Promise<string> {
  return new Promise((resolve) =>
    execFile(program, args, (_error, stdout, stderr) => resolve(stdout + stderr)),
  );
}
