/**
 * What somebody sees who is woken at night. Each accident happens to a real cluster, and `mprpc doctor`, the
 * page of the leader and the alerts of docs/alerts.yml must all name its cause, and nothing else.
 */
import path from "node:path";
import type { Browser } from "playwright-core";
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { Authority } from "../../cli/cert/authority.js";
import { writeIdentity } from "../../cli/cert/identityFolder.js";
import { command as doctor } from "../../cli/doctor.js";
import { MprpcConfig } from "../../config/index.js";
import { chromiumPath, openPage, startBrowser } from "../ui/browser.js";
import { DoomedCluster, type AccidentName } from "../support/accidents.js";
import { eventually, patienceMs } from "../support/eventually.js";
import { leaderOf } from "../support/processCluster.js";
import { runInTerminal } from "../support/terminal.js";
import { expectAlerts } from "./alerts.js";

interface Signs {
  readonly doctor: RegExp;
  /** The heading of the page. */
  readonly page: RegExp;
  readonly alerts: readonly string[];
}

const healthy: Signs = {
  doctor: /^Healthy\. One more node may fail\.\n$/,
  page: /^Healthy\. One more node may fail\.$/,
  alerts: [],
};

let browser: Browser | null = null;
let cluster: DoomedCluster | string;

beforeAll(async () => {
  if (chromiumPath !== null) browser = await startBrowser();
});
afterEach(async () => {
  if (typeof cluster !== "string") await cluster.destroy();
});
afterAll(() => browser?.close());

async function start(accident: AccidentName): Promise<DoomedCluster | null> {
  cluster = await DoomedCluster.start(accident);
  return typeof cluster === "string" ? null : cluster;
}

/** @param leader whose page is read. */
async function expectSigns(doomed: DoomedCluster, leader: number, signs: Signs): Promise<void> {
  const { nodes, certs } = doomed;
  const address = doomed.pageOf(leader);
  const flags = certs === null ? [] : ["--certs", path.join(certs, "operator")];
  // While somebody looks at the page, a node asks the others every second.
  const opened = browser === null ? null : await openPage(browser, address);
  let said = "";
  await eventually("the doctor names the cause", async () => {
    said = (await runInTerminal(doctor, ["-f", nodes.nodesFile, ...flags])).out;
    return signs.doctor.test(said);
  }).catch(() => {});
  expect(said).toMatch(signs.doctor);
  await expectAlerts(address, signs.alerts);
  if (opened === null) return;
  const { page, complaints } = opened;
  await page.getByRole("heading", { level: 1, name: signs.page }).waitFor({ timeout: patienceMs });
  expect(complaints).toEqual([]);
  await page.context().close();
}

test.each<readonly [AccidentName, Signs]>([
  [
    "fullDisk",
    {
      doctor: /^warning: The disk of node \d is full$/m,
      page: /^The cluster works, but the disk of node \d is full/,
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
      doctor: /^warning: The client 127\.0\.0\.1 floods the cluster$/m,
      page: /the client 127\.0\.0\.1 floods the cluster/,
      alerts: ["MprpcOverload"],
    },
  ],
])("%s", async (accident, signs) => {
  const doomed = await start(accident);
  if (doomed === null) return;
  await expectSigns(doomed, await doomed.strike(), signs);
});

test("two of five nodes are gone, and then a third", async () => {
  const doomed = (await start("nodesGone"))!;
  const leader = await doomed.strike();
  await expectSigns(doomed, leader, {
    doctor:
      /If one more node fails, the cluster stops\.\n[^]*^warning: Nodes? \d( and \d do| does) not answer$/m,
    page: /nodes \d and \d do not answer. If one more node fails, the cluster stops/,
    alerts: ["MprpcNoSpareNode", "MprpcNodeDown"],
  });
  await doomed.nodes.stop((leader + 3) % 5, "SIGKILL");
  await expectAlerts(doomed.pageOf(leader), ["MprpcNoLeader", "MprpcNoSpareNode", "MprpcNodeDown"]);
});

test("a certificate ends soon, and then another has expired", async () => {
  const doomed = (await start("expiredCertificate"))!;
  const certs = doomed.certs!;
  const leader = await leaderOf(doomed.clerk);
  await expectSigns(doomed, leader, healthy);

  const endsSoon = (leader + 2) % 3;
  const { nodeId } = MprpcConfig.loadFile(doomed.nodes.nodesFile).nodes[endsSoon]!;
  const authority = await Authority.load(certs);
  const folder = path.join(certs, `node${endsSoon}`);
  await writeIdentity(folder, authority.ca, await authority.issueNode(nodeId!, { days: 5 }));
  await expectAlerts(doomed.pageOf(leader), ["MprpcCertificateEnds"]);
  await writeIdentity(folder, authority.ca, await authority.issueNode(nodeId!));

  await expectSigns(doomed, await doomed.strike(), {
    doctor: /^critical: The certificate of node \d has expired$/m,
    page: /^The cluster works, but the certificate of node \d has expired/,
    alerts: ["MprpcCertificateExpired", "MprpcNoSpareNode"],
  });
});
