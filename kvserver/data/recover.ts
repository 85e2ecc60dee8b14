/**
 * `mprpc data recover`: a new cluster of one node, with the data of a cluster that has lost its majority for
 * good. docs/guides/backup.md tells what an operator does before and after.
 */
import { randomBytes } from "node:crypto";
import path from "node:path";
import { parseAddress } from "../../lib/address.js";
import { clusterIdBytes } from "../../raft/core/clusterVersions.js";
import { votersOf, type Member, type Members } from "../../raft/core/members.js";
import type { ClusterVersion, SnapshotMeta } from "../../raft/core/types.js";
import { storageIdBytes, type Identity } from "../../raft/persister/identity.js";
import type { Inspection, StartingPoint } from "../../raft/persister/inspection.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { writeJoined } from "../process/joinedFile.js";
import { formatTable } from "../../lib/table.js";
import { decodeHeader, encodeHeader, headerBytes } from "../state/snapshotRecords.js";
import { captureState } from "../state/stateSnapshot.js";
import { inspectAll, membersAfter, whileLocked } from "./directory.js";
import { endOf, machineAfter } from "./exportState.js";
import {
  beginningOf,
  moveWhenWritten,
  mustBeEmpty,
  newDirectory,
  revisionAfter,
  writeDirectory,
} from "./newDirectory.js";
import { DataError, type DataWorld } from "./world.js";

export interface RecoverCommand {
  /** What is left of the old cluster, each the data directory of one node. */
  readonly directories: readonly string[];
  /** A new folder for the data directory and the cluster key. */
  readonly dataDir: string;
  /** Asks the operator. */
  readonly confirm: (question: string) => Promise<boolean>;
}

/** A data directory that is complete, so that a node could start with it. */
interface Source {
  readonly inspection: Inspection;
  readonly identity: Identity;
  readonly start: StartingPoint;
  readonly last: SnapshotMeta;
}

/** Resolves to the exit code. */
export async function recover(command: RecoverCommand, world: DataWorld): Promise<number> {
  const { directories, dataDir, confirm } = command;
  await mustBeEmpty(dataDir);
  const work = async (): Promise<number> => {
    const inspections: Inspection[] = [];
    for (const directory of directories)
      inspections.push(await inspectAll(world, directory, "check"));
    const sources = inspections.flatMap(sourceOf);
    const newest = newestOf(sources);
    await world.writeOut(tableOf(inspections, newest));
    if (newest === undefined)
      throw new DataError("no node could start with any of these directories: see the damage");
    await world.writeOut(`\n${judge(sources, newest)}\n`);
    const question = `Make a new cluster from ${newest.inspection.directory}?`;
    if (!(await confirm(question))) throw new DataError("nothing was made");
    const member = await make(newest, dataDir, world);
    const hasJoined = await keepPlace(newest, member, dataDir);
    await world.writeOut(nextSteps(member, hasJoined, dataDir));
    return 0;
  };
  // Each directory stays locked while the next ones are locked, and until the end of the work.
  const locked = directories.reduce(
    (inner, directory) => () => whileLocked(world, directory, inner),
    work,
  );
  return locked();
}

function sourceOf(inspection: Inspection): Source[] {
  const { identity, start } = inspection;
  return identity === null || start === null
    ? []
    : [{ inspection, identity, start, last: endOf(start) }];
}

/** As for a vote (Raft §5.4.1): the higher term wins, then the higher index. */
function newestOf(sources: readonly Source[]): Source | undefined {
  return sources.toSorted(({ last: a }, { last: b }) => b.term - a.term || b.index - a.index)[0];
}

// --- what the operator reads

function tableOf(inspections: readonly Inspection[], newest: Source | undefined): string {
  const rows = inspections.map((inspection) => {
    const { directory, identity } = inspection;
    const [source] = sourceOf(inspection);
    const node = identity === null ? "?" : String(identity.nodeId);
    return [directory, node, source ? `${source.last.index} of term ${source.last.term}` : "-"];
  });
  const notes = inspections.map((inspection) => {
    if (inspection === newest?.inspection) return "the newest log";
    if (sourceOf(inspection).length > 0) return null;
    return inspection.damages[0]?.message ?? "nothing was ever stored";
  });
  return formatTable(["DIRECTORY", "NODE", "LAST ENTRY"], rows, notes);
}

/** What may be missing. */
function judge(sources: readonly Source[], { start, last }: Source): string {
  // A node that is still joining may have forgotten what it had acknowledged.
  const nodes = new Set(
    sources
      .filter((source) => source.start.hardState.joining !== true)
      .map(({ identity }) => identity.nodeId),
  );
  const members = membersAfter(start);
  if (members === undefined) {
    const most = 2 * nodes.size - 1;
    return `No acknowledged write is missing if the cluster had at most ${most} nodes. If it had more, writes after entry ${last.index} may be missing.`;
  }
  const voters = votersOf(members);
  const groups = members.oldVoters.length === 0 ? [voters] : [voters, members.oldVoters];
  const isMajority = (group: readonly number[]): boolean =>
    2 * group.filter((id) => nodes.has(id)).length > group.length;
  if (groups.every(isMajority))
    return `No acknowledged write is missing: a majority of the voters ${voters.join(", ")} is here.`;
  const absent = new Set(groups.flat().filter((id) => !nodes.has(id)));
  return `Acknowledged writes may be missing: those after entry ${last.index} that only the nodes ${[...absent].join(", ")} had.`;
}

function nextSteps({ id, addresses }: Member, hasJoined: boolean, dataDir: string): string {
  const key = path.join(dataDir, "cluster.key");
  const which = hasJoined ? `--join ${addresses[0]}` : `-f NODES -i ${id}`;
  return `
Made a new cluster with node ${id} alone. The nodes of the old cluster can't join it with their data.
Start the node:
  mprpc server ${which} --data-dir ${dataDir}
Then add a node on each other machine, after you have copied ${key} to it:
  mprpc server --join ${addresses[0] ?? "HOST:PORT"} --data-dir DIR --cluster-key FILE
Nodes with certificates also need --certs DIR.
`;
}

// --- the new cluster

/** Returns the only member. */
async function make(source: Source, dataDir: string, world: DataWorld): Promise<Member> {
  const { inspection, identity, start, last } = source;
  const machine = await machineAfter(start, inspection, identity, world.fs);
  // Watches of the old cluster must not go on in the new one. A cluster of version 1 gets its id later.
  const { version } = machine.clusterVersion;
  const clusterVersion: ClusterVersion = { version, id: randomBytes(clusterIdBytes) };
  if (version > 1) machine.raiseVersion(clusterVersion);
  const beginning = beginningOf(last, randomBytes(3));
  const members = aloneIn(membersAfter(start), identity.nodeId, beginning.index);
  const meta = { ...beginning, members, ...(version > 1 && { clusterVersion }) };
  await moveWhenWritten([newDirectory(dataDir, identity.nodeId)], (target) =>
    writeDirectory(target, meta, withLaterRevision(captureState(machine, false))),
  );
  await ClusterKey.create(path.join(dataDir, "cluster.key"));
  return members.members[0]!;
}

/**
 * A node that had joined the old cluster may be in no node list, so it starts as one that has joined the new cluster.
 * Returns false for the first members.
 */
async function keepPlace({ start }: Source, member: Member, dataDir: string): Promise<boolean> {
  const { id, addresses } = member;
  const old = membersAfter(start);
  if (old?.members.find((each) => each.id === id)?.storageId === undefined) return false;
  await writeJoined(dataDir, {
    storageId: randomBytes(storageIdBytes).toString("hex"),
    port: parseAddress(addresses[0] ?? "")?.port ?? 0,
    id,
    members: { index: 0, members: [member], oldVoters: [], nextId: old.nextId },
    isUsed: true,
  });
  return true;
}

function aloneIn(old: Members | undefined, id: number, index: number): Members {
  const member = old?.members.find((each) => each.id === id) ?? { id, addresses: [] };
  const { addresses, certificateId } = member as Member;
  const alone: Member = { id, role: "voter", addresses, ...(certificateId && { certificateId }) };
  return { index, members: [alone], oldVoters: [], nextId: Math.max(old?.nextId ?? 0, id + 1) };
}

/** Gives a state without history a revision that no client of the old cluster can have seen. */
function* withLaterRevision(state: Iterable<Uint8Array>): Generator<Uint8Array> {
  let isFirst = true;
  for (const chunk of state) {
    if (isFirst) raiseRevision(chunk);
    isFirst = false;
    yield chunk;
  }
}

/** @param state begins with the header. */
function raiseRevision(state: Uint8Array): void {
  const header = decodeHeader(state.subarray(0, headerBytes));
  const revision = revisionAfter(header.revision);
  state.set(encodeHeader({ ...header, revision, floor: revision }));
}
