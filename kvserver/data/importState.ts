/**
 * `mprpc data import`: data directories for a new cluster that begins with what a backup holds.
 * docs/guides/backup.md explains why this is safe.
 */
import { MprpcConfig } from "../../config/index.js";
import { readSettings } from "../settings.js";
import { listens } from "./listens.js";
import { firstVersion, nativeVersion } from "../../raft/core/clusterVersions.js";
import type { SnapshotMeta } from "../../raft/core/types.js";
import type { WalPersisterOptions } from "../../raft/persister/walPersister.js";
import { withFile } from "../../raft/persister/disk/storageFs.js";
import { SnapshotFormatError } from "../state/snapshotRecords.js";
import { StateParser } from "../state/stateParser.js";
import { BackupError, backupHeaderBytes } from "./backupFormat.js";
import { BackupReader } from "./backupReader.js";
import {
  beginningOf,
  moveWhenWritten,
  mustBeEmpty,
  newDirectory,
  revisionAfter,
  writeDirectory,
  type NewDirectory,
} from "./newDirectory.js";
import { Progress } from "./progress.js";
import { withoutHistory } from "./readState.js";
import { DataError, type DataWorld } from "./world.js";

export interface ImportCommand {
  readonly file: string;
  readonly configPath: string;
  /** Null: all nodes of the list. */
  readonly nodeId: number | null;
  readonly dataDir: string;
}

/** Resolves to the exit code. */
export async function importState(command: ImportCommand, world: DataWorld): Promise<number> {
  const nodeList = MprpcConfig.loadFile(command.configPath);
  const { storage, kv } = readSettings(nodeList, world.env);
  const targets = targetsOf(command, nodeList);
  for (const { directory } of targets) await mustBeEmpty(directory);
  if (command.nodeId !== null) await othersMustBeStopped(command.nodeId, nodeList);
  if (kv.commandCodec === "boost") {
    const why = "C++ nodes can't load a snapshot";
    world.writeErr(`mprpc: ${why}, so none can join this cluster\n`);
  }
  // Without an id: the first leader logs a random one, so that two restores of one backup differ.
  const mode =
    kv.commandCodec === "boost"
      ? {}
      : { clusterVersion: { ...firstVersion, version: nativeVersion } };
  const beginnings = await moveWhenWritten(targets, (target) =>
    make(command.file, target, mode, storage, world),
  );
  for (const [at, { directory }] of targets.entries()) {
    const { index, term } = beginnings[at]!;
    await world.writeOut(`${directory}: begins after entry ${index} of term ${term}\n`);
  }
  return 0;
}

function targetsOf({ dataDir, nodeId }: ImportCommand, nodeList: MprpcConfig): NewDirectory[] {
  if (nodeId !== null) nodeList.mustHave(nodeId);
  const ids = nodeId === null ? nodeList.nodes.map(({ id }) => id) : [nodeId];
  return ids.map((id) => newDirectory(dataDir, id));
}

/**
 * The log of a restored node begins after that of a cluster that runs. So this node would be elected there, and replace
 * all data by that of the backup.
 */
async function othersMustBeStopped(id: number, { nodes }: MprpcConfig): Promise<void> {
  const others = nodes.filter((node) => node.id !== id);
  const answers = await Promise.all(others.map(({ host, port }) => listens(host, port)));
  const running = others.find((_, at) => answers[at]);
  if (running === undefined) return;
  throw new DataError(
    `node ${running.id} runs, and a restore begins a new cluster: stop all nodes first. ` +
      `If only node ${id} has lost its data, start it with --rebuild: it gets all data from the others`,
  );
}

async function make(
  file: string,
  target: NewDirectory,
  mode: Pick<SnapshotMeta, "clusterVersion">,
  storage: Partial<WalPersisterOptions>,
  world: DataWorld,
): Promise<SnapshotMeta> {
  const size = await withFile(world.fs, file, "read", (opened) => opened.size());
  const progress = new Progress(world, `node ${target.id}`, size);
  const backup = await BackupReader.open(progress.watch(world.fs), file);
  try {
    const beginning = beginningOf(backup.header.meta, backup.trailer.digest);
    await writeDirectory(target, { ...beginning, ...mode }, stateOf(backup, file), storage);
    return beginning;
  } finally {
    progress.clear();
    await backup.close();
  }
}

/**
 * The state of the backup, at a revision after all that clients of the old cluster may have seen.
 *
 * The first entry of the new cluster's log gives the state its version, and the history a new id.
 */
async function* stateOf(
  backup: BackupReader,
  file: string,
): AsyncGenerator<Uint8Array, void, undefined> {
  const revision = revisionAfter(backup.header.revision);
  const beginning = { clusterVersion: firstVersion, revision, floor: revision };
  let state: Uint8Array[] = [];
  const visitor = withoutHistory(
    (header) => ({ ...header, ...beginning }),
    (record) => state.push(record),
  );
  const parser = new StateParser(visitor);
  let at = backupHeaderBytes;
  try {
    for await (const payload of backup.payloads()) {
      parser.push(payload);
      at += payload.length;
      yield Buffer.concat(state);
      state = [];
    }
    parser.finish();
  } catch (error) {
    if (!(error instanceof SnapshotFormatError)) throw error;
    throw new BackupError(error.message, file, at);
  }
  yield Buffer.concat(state);
}
