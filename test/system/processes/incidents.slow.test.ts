/**
 * Incident diagnosis from the on-call operator's view. Each fault is injected into a real cluster; `mprpc-raft doctor`, the
 * leader's admin UI and the alerts in docs/alerts.yml must all report its cause and nothing else.
 */

import { existsSync } from "node:fs";
import type { Browser } from "playwright-core";
import { afterAll, beforeAll, expect, test } from "vitest";
import { command as doctor } from "../../../cli/doctor.js";
import { formatAddress } from "../../../lib/address.js";
import { chromiumPath, openPage, startBrowser } from "../../kvserver/ui/browser.js";
import { getAdminLink } from "../../support/adminLink.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import {
  reissueCertificate,
  startScenario,
  type IncidentName,
  type Scenario,
} from "../../support/incidents.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { runInTerminal } from "../../support/terminal.js";
import { expectAlerts } from "./alerts.js";
import { expectDashboardData } from "./dashboard.js";

interface Symptoms {
  readonly doctor: RegExp;
  /** Expected heading in the admin UI. */
  readonly page: RegExp;
  readonly alerts: readonly string[];
}

const healthy: Symptoms = {
  doctor: /^Cluster ID: [0-9a-f]{32}\nHistory: .*\nHealthy\. Tolerates 1 node failure\.\n$/,
  page: /^Healthy\. Tolerates 1 node failure\.$/,
  alerts: [],
};

let browser: Browser | null = null;

beforeAll(async () => {
  if (chromiumPath !== null) browser = await startBrowser();
});
afterAll(() => browser?.close());

async function start(incident: IncidentName, skip: (reason: string) => never): Promise<Scenario> {
  const scenario = await startScenario(incident);
  if (typeof scenario === "string") return skip(scenario);
  closeAfterTest(scenario.cluster);
  return scenario;
}

/** @param leader the node whose admin UI is checked. */
async function expectSymptoms(
  cluster: ProcessCluster,
  leader: number,
  signs: Symptoms,
): Promise<void> {
  const address = cluster.adminUrl(leader);
  const flags = existsSync(cluster.certs()) ? ["--certs", cluster.certs("me")] : [];
  // The page names clients only after a login.
  const node = formatAddress(cluster.nodes[leader]!);
  const link = flags.length === 0 ? await getAdminLink(node, address) : address;
  // While the admin UI is open, the node polls its peers every second.
  const opened = browser === null ? null : await openPage(browser, link);
  let said = "";
  await eventually("doctor to report the cause", async () => {
    said = (await runInTerminal(doctor, ["-f", cluster.nodesFile, ...flags])).out;
    return signs.doctor.test(said);
  }).catch(() => {});
  expect(said).toMatch(signs.doctor);
  await expectAlerts(address, signs.alerts);
  if (opened === null) return;
  const { page, warnings } = opened;
  await page
    .getByRole("heading", { level: 1, name: signs.page })
    .waitFor({ timeout: waitTimeoutMs });
  expect(warnings).toEqual([]);
  await page.context().close();
}

test.for<readonly [IncidentName, Symptoms]>([
  [
    "fullDisk",
    {
      doctor: /^warning: The disk of node \d is full$/m,
      page: /^The cluster is available, but the disk of node \d is full/,
      alerts: ["MprpcDiskFull"],
    },
  ],
  [
    "slowDisk",
    {
      doctor: /^warning: The disk of node \d is slow$/m,
      page: /the disk of node \d is slow/,
      alerts: ["MprpcDiskSlow"],
    },
  ],
  [
    "flood",
    {
      doctor: /^warning: The client 127\.0\.0\.1 is flooding the cluster$/m,
      page: /the client 127\.0\.0\.1 is flooding the cluster/,
      alerts: ["MprpcOverload"],
    },
  ],
])("%s", async ([incident, signs], { skip }) => {
  const { cluster, injectFault: strike } = await start(incident, skip);
  await expectSymptoms(cluster, await strike(), signs);
});

test("two of five nodes are down, and then a third", async ({ skip }) => {
  const { cluster, injectFault: strike } = await start("nodesDown", skip);
  const leader = await strike();
  await expectSymptoms(cluster, leader, {
    doctor:
      /Another node failure will cause an outage\.\n[^]*^warning: Nodes? \d( and \d are| is) not responding$/m,
    page: /nodes \d and \d are not responding. Another node failure will cause an outage/,
    alerts: ["MprpcNoFaultTolerance", "MprpcNodeDown"],
  });
  await cluster.stop((leader + 3) % 5, "SIGKILL");
  await expectAlerts(cluster.adminUrl(leader), [
    "MprpcNoFaultTolerance",
    "MprpcNoLeader",
    "MprpcNodeDown",
  ]);
});

test("one certificate expires soon, and then another has expired", async ({ skip }) => {
  const { cluster, injectFault: strike } = await start("expiredCertificate", skip);
  const leader = await cluster.leader();
  await expectSymptoms(cluster, leader, healthy);

  const expiresSoon = (leader + 2) % 3;
  await reissueCertificate(cluster, expiresSoon, { days: 5 });
  await expectAlerts(cluster.adminUrl(leader), ["MprpcCertificateExpiring"]);
  // In this state, every panel of the Grafana dashboard has something to show.
  await expectDashboardData(cluster);
  await reissueCertificate(cluster, expiresSoon);

  await expectSymptoms(cluster, await strike(), {
    doctor: /^critical: The certificate of node \d has expired$/m,
    page: /^The cluster is available, but the certificate of node \d has expired/,
    alerts: ["MprpcCertificateExpired", "MprpcNoFaultTolerance"],
  });
});
