/** Incident scenarios on real clusters, as an on-call operator would encounter them. */

import { spawn } from "node:child_process";
import { statfs, writeFile } from "node:fs/promises";
import path from "node:path";
import { CertificateAuthority } from "../../cli/cert/certificateAuthority.js";
import { writeIdentity } from "../../cli/cert/identityDirectory.js";
import { FailingDisk } from "../system/processes/failingDisk.js";
import { BackgroundLoad } from "./backgroundLoad.js";
import { callPauseMs } from "./eventually.js";
import { readCertificateId } from "./nodeIdentity.js";
import { ProcessCluster } from "./processCluster.js";
import { mountSmallDisks } from "./tmpfs.js";

const MiB = 1024 * 1024;
const settings = [
  `segmentBytes=${8 * MiB}`,
  `diskReserveBytes=${64 * MiB}`,
  "clusterName=production",
];
const smallDiskKiB = 256 * 1024;
/** Free space to leave; below the disk reserve. */
const leftBytes = 20 * MiB;
const slowSyncMs = 150;

/** A cluster under light load that is healthy until `injectFault` is called. */
export interface Scenario {
  readonly cluster: ProcessCluster;
  /** Injects the fault. Resolves to the ID of the leader, which keeps working. */
  readonly injectFault: () => Promise<number>;
}

type InjectFault = (leader: number, follower: number) => Promise<unknown>;

/**
 * Each setup runs before the nodes start, and returns the fault or the reason why it is unavailable on this machine.
 */
const incidents = {
  none: async () => async () => {},
  async fullDisk(cluster) {
    const disks = await mountSmallDisks(cluster, smallDiskKiB);
    if (typeof disks === "string") return disks;
    return async (_leader, follower) => {
      const { bavail, bsize } = await statfs(cluster.nodeDir(follower));
      const ballast = path.join(cluster.nodeDir(follower), "ballast");
      await writeFile(ballast, Buffer.alloc(bavail * bsize - leftBytes));
    };
  },
  async slowDisk(cluster) {
    const disks = await FailingDisk.install(cluster);
    if (typeof disks === "string") return disks;
    return (leader) => disks[leader]!.slow("fdatasync", slowSyncMs, ".log");
  },
  expiredCertificate: async (cluster) => async (_leader, follower) => {
    await cluster.stop(follower, "SIGTERM");
    await reissueCertificate(cluster, follower, { days: -0.5 });
    cluster.start(follower);
  },
  flood: async (cluster) => async () => {
    const args = [path.resolve("test/support/floodingClient.mjs"), cluster.nodesFile];
    const client = spawn(process.execPath, args, { stdio: "ignore" });
    cluster.defer(() => client.kill("SIGKILL"));
  },
  nodesDown: async (cluster) => (_leader, follower) =>
    Promise.all([follower, (follower + 1) % 5].map((id) => cluster.stop(id))),
} satisfies Record<string, (cluster: ProcessCluster) => Promise<InjectFault | string>>;

export type IncidentName = keyof typeof incidents;

export async function reissueCertificate(
  cluster: ProcessCluster,
  id: number,
  options: { days?: number } = {},
): Promise<void> {
  const ca = await CertificateAuthority.load(cluster.certs());
  const nodeId = readCertificateId(cluster.certs(`node${id}`));
  await writeIdentity(cluster.certs(`node${id}`), ca.ca, await ca.issueNode(nodeId, options));
}

/** Starts a cluster with admin UIs, or resolves to the reason why the scenario is unavailable on this machine. */
export async function startScenario(name: IncidentName): Promise<Scenario | string> {
  const options = { admin: true, tls: name === "expiredCertificate" };
  const cluster = await ProcessCluster.create(name === "nodesDown" ? 5 : 3, settings, options);
  const fault: InjectFault | string = await incidents[name](cluster);
  if (typeof fault === "string") return cluster.close().then(() => fault);
  cluster.startAll();
  // A slow disk is detected only under write load.
  const load = new BackgroundLoad((index) => {
    const order = 100_000 + index;
    const value = JSON.stringify({ customer: order % 700, total: 5 * order });
    const { client } = cluster;
    return Promise.allSettled([
      client.put(`orders/${order}`, value),
      client.get("config/currency"),
    ]);
  }, callPauseMs);
  cluster.defer(() => load.stop());
  const injectFault = async (): Promise<number> => {
    const leader = await cluster.leader();
    await fault(leader, (leader + 1) % cluster.nodes.length);
    return leader;
  };
  return { cluster, injectFault };
}
