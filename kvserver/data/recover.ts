/**
 * `mprpc data recover`: creates a single-node cluster from the data of a cluster that has permanently lost quorum.
 * docs/guides/backup.md describes the full procedure.
 */
import { randomBytes } from "node:crypto";
import path from "node:path";
import { parseAddress } from "../../lib/address.js";
import { clusterIdBytes } from "../../raft/core/clusterVersions.js";
import { getVoterIds, type Member, type Members } from "../../raft/core/members.js";
import type { ClusterVersion, SnapshotMeta } from "../../raft/core/types.js";
import { type Identity } from "../../raft/persister/identity.js";
import type { Inspection, StartingPoint } from "../../raft/persister/inspection.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { writeJoined } from "../process/joinedFile.js";
import { formatTable } from "../../lib/table.js";
import { decodeHeader, encodeHeader, headerBytes } from "../state/snapshotRecords.js";
import { snapshotState } from "../state/stateSnapshot.js";
import { inspectAll, membersAfter, whileLocked } from "./directory.js";
import { getLastEntry, machineAfter } from "./exportState.js";
import {
  computeLogStart,
  moveWhenWritten,
  checkEmptyDirectory,
  newDirectory,
  revisionAfter,
  writeDirectory,
} from "./newDirectory.js";
import { DataError, type DataContext } from "./context.js";

export interface RecoverCommand {
  /** The data directories of the surviving nodes. */
  readonly directories: readonly string[];
  /** A new directory that receives the node's data and the cluster key. */
  readonly dataDir: string;
  /** Prompts the operator for confirmation. */
  readonly confirm: (question: string) => Promise<boolean>;
}

/** A data directory from which a node could start. */
interface Source {
  readonly inspection: Inspection;
  readonly identity: Identity;
  readonly start: StartingPoint;
  readonly last: SnapshotMeta;
}

/** Resolves to the exit code. */
export async function recover(command: RecoverCommand, context: DataContext): Promise<number> {
  const { directories, dataDir, confirm } = command;
  await checkEmptyDirectory(dataDir);
  const work = async (): Promise<number> => {
    const inspections: Inspection[] = [];
    for (const directory of directories)
      inspections.push(await inspectAll(context, directory, "check"));
    const sources = inspections.flatMap(toSource);
    // As in an election (Raft §5.4.1), the most up-to-date log has the highest term, then the highest index.
    const [newest] = sources.toSorted(
      (a, b) => b.last.term - a.last.term || b.last.index - a.last.index,
    );
    await context.writeOut(formatSources(inspections, newest));
    if (newest === undefined) throw new DataError("no usable data directory: see the errors above");
    await context.writeOut(`\n${describeDataLoss(sources, newest)}\n`);
    const question = `Create a new cluster from ${newest.inspection.directory}?`;
    if (!(await confirm(question))) throw new DataError("canceled: no cluster was created");
    const member = await createCluster(newest, dataDir, context);
    const hasJoined = await writeJoinRecord(newest, member, dataDir);
    await context.writeOut(nextSteps(member, hasJoined, dataDir));
    return 0;
  };
  // Nest the locks, so that all directories stay locked until the work is done.
  const locked = directories.reduce(
    (inner, directory) => () => whileLocked(context, directory, inner),
    work,
  );
  return locked();
}

function toSource(inspection: Inspection): Source[] {
  const { identity, start } = inspection;
  return identity === null || start === null
    ? []
    : [{ inspection, identity, start, last: getLastEntry(start) }];
}

// --- output

function formatSources(inspections: readonly Inspection[], newest: Source | undefined): string {
  const rows = inspections.map((inspection) => {
    const { directory, identity } = inspection;
    const [source] = toSource(inspection);
    const node = identity === null ? "?" : String(identity.nodeId);
    return [directory, node, source ? `${source.last.index} of term ${source.last.term}` : "-"];
  });
  const notes = inspections.map((inspection) => {
    if (inspection === newest?.inspection) return "the newest log";
    if (toSource(inspection).length > 0) return null;
    return inspection.errors[0]?.message ?? "uninitialized";
  });
  return formatTable(["DIRECTORY", "NODE", "LAST ENTRY"], rows, notes);
}

/** Describes which acknowledged writes may have been lost. */
function describeDataLoss(sources: readonly Source[], { start, last }: Source): string {
  // A node that is still joining may have lost entries that it had acknowledged.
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
  const voters = getVoterIds(members);
  const groups = members.oldVoters.length === 0 ? [voters] : [voters, members.oldVoters];
  const isMajority = (group: readonly number[]): boolean =>
    2 * group.filter((id) => nodes.has(id)).length > group.length;
  if (groups.every(isMajority))
    return `No acknowledged write is missing: these directories include a majority of the voters ${voters.join(", ")}.`;
  const absent = new Set(groups.flat().filter((id) => !nodes.has(id)));
  return `Acknowledged writes may be missing: any after entry ${last.index} that were stored only on nodes ${[...absent].join(", ")}.`;
}

function nextSteps({ id, addresses }: Member, hasJoined: boolean, dataDir: string): string {
  const key = path.join(dataDir, "cluster.key");
  const which = hasJoined ? `--join ${addresses[0]}` : `-f NODES -i ${id}`;
  return `
Created a new cluster with node ${id} as its only member. The old cluster's nodes can't join it with their existing data.
Start the node:
  mprpc server ${which} --data-dir ${dataDir}
Then copy ${key} to each additional machine and run:
  mprpc server --join ${addresses[0] ?? "HOST:PORT"} --data-dir DIR --cluster-key FILE
Nodes with certificates also need --certs DIR.
`;
}

// --- the new cluster

/** Writes the new cluster's data directory and key. Returns its only member. */
async function createCluster(
  source: Source,
  dataDir: string,
  context: DataContext,
): Promise<Member> {
  const { inspection, identity, start, last } = source;
  const machine = await machineAfter(start, inspection, identity, context.fs);
  // A new history ID stops old watches from resuming. A C++-compatible cluster gets its ID when it migrates.
  const { version } = machine.clusterVersion;
  const clusterVersion: ClusterVersion = { version, id: randomBytes(clusterIdBytes) };
  if (version > 1) machine.raiseVersion(clusterVersion);
  const beginning = computeLogStart(last, randomBytes(3));
  const members = toSingleMember(membersAfter(start), identity.nodeId, beginning.index);
  const meta = { ...beginning, members, ...(version > 1 && { clusterVersion }) };
  await moveWhenWritten([newDirectory(dataDir, identity.nodeId)], (target) =>
    writeDirectory(target, meta, withLaterRevision(snapshotState(machine, false))),
  );
  await ClusterKey.create(path.join(dataDir, "cluster.key"));
  return members.members[0]!;
}

/**
 * Writes a join record for a node that joined the old cluster with `--join`, since it may not be in any config file.
 * Returns false for an initial member.
 */
async function writeJoinRecord(
  { start }: Source,
  member: Member,
  dataDir: string,
): Promise<boolean> {
  const { id, addresses } = member;
  const old = membersAfter(start);
  if (old === undefined) return false;
  await writeJoined(dataDir, { port: parseAddress(addresses[0] ?? "")?.port ?? 0, id });
  return true;
}

function toSingleMember(old: Members | undefined, id: number, index: number): Members {
  const member = old?.members.find((each) => each.id === id) ?? { id, addresses: [] };
  const { addresses, certificateId } = member as Member;
  const alone: Member = { id, role: "voter", addresses, ...(certificateId && { certificateId }) };
  return { index, members: [alone], oldVoters: [], nextId: Math.max(old?.nextId ?? 0, id + 1) };
}

/** Advances a history-less state's revision past any that the old cluster's clients may have seen. */
function* withLaterRevision(state: Iterable<Uint8Array>): Generator<Uint8Array> {
  let isFirst = true;
  for (const chunk of state) {
    if (isFirst) raiseRevision(chunk);
    isFirst = false;
    yield chunk;
  }
}

/** @param state the first chunk, which starts with the header. Modified in place. */
function raiseRevision(state: Uint8Array): void {
  const header = decodeHeader(state.subarray(0, headerBytes));
  const revision = revisionAfter(header.revision);
  state.set(encodeHeader({ ...header, revision, floor: revision }));
}
