import { writeNewCluster, type ClusterSeed } from "../../../cluster/backup/newCluster.js";
import { getMemberFilePath, readMemberFile } from "../../../cluster/identity/memberFile.js";
import { kvFormat } from "../../../kvserver/backup/kvFormat.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { toAddress, type MachineContext, type Setup } from "./context.js";
import type { History } from "./histories.js";
import type { Machine } from "./machine.js";
import { dataDir, settings } from "./machineProcess.js";

export interface Backup extends Pick<ClusterSeed, "last" | "state"> {
  readonly history: History;
}

const wallClockStartMs = Date.UTC(2027, 0, 1);

export async function takeBackup({ node }: Machine): Promise<Backup> {
  const options = { allowStale: true, shouldContinue: () => true };
  const { meta, chunks, close } = await node!.kvServer.maintenance.stateForBackup(options);
  const state: Uint8Array[] = [];
  for await (const chunk of chunks) state.push(Uint8Array.from(chunk));
  close();
  return { history: node!.directory.history!, last: meta, state };
}

/** Runs `mprpc-raft restore` on a new disk, and starts `machine` with it. Takes no simulated time. */
export async function restore(
  backup: Backup,
  machine: Machine,
  setup: Setup,
  { clock, histories, count }: MachineContext,
): Promise<void> {
  const disk = new MemoryDisk();
  disk.defer = (task) => queueMicrotask(task);
  const [fs, path] = [disk.mount(), `${dataDir}/node0`];
  const members = setup.listed.map((at, id) => ({ id, addresses: [toAddress(at)] }));
  const seed = { ...backup, nodeId: 0, members, nextId: members.length, revokedCertificates: [] };
  // The simulated nodes name no application.
  const format = { ...kvFormat, application: undefined };
  const storage = { ...settings.storage, schedule: queueMicrotask, every: () => () => {} };
  const wallClock = (): number => wallClockStartMs + clock.now;
  await writeNewCluster(path, { ...seed, format }, { fs, storage, wallClock, warn: () => {} });
  const state = (await readMemberFile(fs, getMemberFilePath(path)))!;
  const directory = histories.open(0, state.key);
  const isRepeated = histories.all.some(({ ancestor }) => ancestor !== undefined);
  count(isRepeated ? "repeated restore" : "restore");
  histories.assign(directory, histories.begin(state.members!, backup.history));
  machine.reinstall(setup, disk, directory);
}
