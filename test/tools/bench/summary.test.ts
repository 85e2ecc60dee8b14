import { expect, test } from "vitest";
import { summarizeEtcd } from "../../../tools/bench/report/page.js";
import type { Row } from "../../../tools/bench/support/results.js";

/** Creates a workload in which etcd serves 100 requests per second in every round. */
function createRow(name: string, rates: number[]): Row {
  const ours = rates.map((perSecond) => ({ perSecond }));
  return { name, samples: { "mprpc-raft": ours, etcd: rates.map(() => ({ perSecond: 100 })) } };
}

test("the report claims a difference only if it exceeds the noise and all rounds agree", () => {
  const summary = summarizeEtcd([
    createRow("lock", [60, 70, 80]),
    createRow("small gain", [110, 110, 110]),
    createRow("unsteady", [90, 150, 160]),
    createRow("put", [190, 200, 400]),
    createRow("one round", [130]),
    createRow("get", [300, 300, 300]),
  ]);
  expect(summary.split("\n")).toEqual([
    "- **Faster than etcd** in 2 of 6 workloads, at 2.00× to 3.00× its throughput.",
    "- **No clear difference** in 3 of 6 workloads: unsteady (1.50×); one round (1.30×); small gain (1.10×).",
    "- **Slower than etcd** in 1 of 6 workloads: lock (0.70×).",
  ]);
});
