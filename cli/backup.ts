/** `mprpc-raft backup`: online backup of a running cluster. */

import { getInternals, type Clerk } from "../clerk/clerk.js";
import type { ClusterMember } from "../clerk/index.js";
import { clerkDefaults } from "../clerk/options.js";
import { Interrupted, type DataContext } from "../cluster/backup/dataContext.js";
import { selectFormat } from "../cluster/backup/opaqueFormat.js";
import { describeBackup, writeBackup, type BackupSource } from "../cluster/backup/writeBackup.js";
import { kvFormat } from "../kvserver/backup/kvFormat.js";
import { crc32 } from "../lib/crc32.js";
import { getErrorMessage } from "../lib/errors.js";
import { Maintenance_Stub, mprpc } from "../proto/index.js";
import type { RpcChannel } from "../rpc/index.js";
import type { MessageStream } from "../rpc/messageStream.js";
import { exitCodes, parseInteger, type Command, type Values } from "./commandLine.js";
import { createDataContext, getExitCode } from "./data.js";
import { checkOutputFile, verifyAdvice } from "./data/export.js";
import { canFailOver, getChannel, clusterFlags, withClerk, reachAllMembers } from "./openClerk.js";

const description = `Writes a point-in-time backup of a running cluster: all keys, values, leases,
sessions, users and roles, or the state of a custom state machine. It includes
every write that was acknowledged before the command started. The data is
streamed from a learner or follower if possible, with failover to other nodes.
FILE is created atomically, after the data has been synced to disk and verified.

Use "npx mprpc-raft restore" to create a new cluster from a backup. If
authentication is enabled, backups require administrator permissions.`;

const notes = `Exit codes: 0 success; 1 no node could send a backup; 2 usage error; 3 stdout
failed; 73 disk full; 74 I/O error; 130 interrupted.`;

const flags = {
  "--force": "overwrite FILE",
  "--node <id>": "back up from this node",
  "--stale": "allow a backup while the cluster has no leader; the latest writes may be missing",
  ...clusterFlags,
  "--timeout <ms>": "timeout for each node's response (default 2000)",
} as const;

/** Flow-control window of the backup stream. Allows 20 MB/s at a round-trip time of 50 ms. */
const windowBytes = 1024 * 1024;

export const command = backupCommand();

/** @param machine file system and clock; tests inject their own. */
export function backupCommand(machine?: Pick<DataContext, "fs" | "now">): Command<typeof flags> {
  return {
    name: "npx mprpc-raft backup",
    operands: "<file>",
    description,
    notes,
    flags,
    getExitCode,
    async run(values, [file = ""], terminal) {
      const context = createDataContext(terminal, machine);
      await checkOutputFile({ file, force: values.force === true }, context);
      const settings = {
        opensStore: true,
        timeoutMs: clerkDefaults.attemptTimeoutMs,
        rpc: { streamWindowBytes: windowBytes },
      };
      if (values.node !== undefined)
        values = await reachAllMembers(values, terminal, { opensStore: true });
      return withClerk(values, terminal, settings, async (clerk) => {
        const nodes = await findSources(clerk, values);
        for (const [at, node] of nodes.entries()) {
          try {
            await context.writeOut(
              await backUp(node, getChannel(clerk, node.id), file, values, context),
            );
            return exitCodes.done;
          } catch (error) {
            if (context.signal.aborted) throw new Interrupted();
            if (!canFailOver(error) || at === nodes.length - 1) throw error;
            context.writeErr(
              `mprpc-raft: node ${node.id}: ${getErrorMessage(error)}; trying another node\n`,
            );
          }
        }
        throw new Error("the cluster has no nodes");
      });
    },
  };
}

/** Returns the nodes to try, reachable ones first. Learners precede followers, and the leader comes last. */
async function findSources(clerk: Clerk, { node }: Values<typeof flags>): Promise<ClusterMember[]> {
  const { leader, members } = await clerk.members.list();
  const { router, options } = getInternals(clerk).calls;
  // Ask each member directly, because the cluster may reach members that this machine can't.
  const responding = (await router.survey(options.timeoutMs)).map(({ reportedBy }) => reportedBy);
  if (node !== undefined) {
    const id = parseInteger("--node", node, 0, 2 ** 31 - 1);
    const named = members.filter((member) => member.id === id);
    if (named.length === 0) throw new Error(`node ${id} is not a member of the cluster`);
    return named;
  }
  const rank = ({ id, role, reachable }: ClusterMember): number =>
    (responding.includes(id) ? 0 : 20) +
    (reachable === true ? 0 : 10) +
    (id === leader ? 2 : role === "learner" ? 0 : 1);
  return members.toSorted((a, b) => rank(a) - rank(b));
}

/** Returns the summary to print. */
async function backUp(
  { id }: ClusterMember,
  channel: RpcChannel,
  file: string,
  { stale = false }: Values<typeof flags>,
  context: DataContext,
): Promise<string> {
  const { signal } = context;
  const stream = new Maintenance_Stub(channel).Backup({ allow_stale: stale }, { signal });
  const source = await toBackupSource(stream, `node ${id}`);
  const summary = await writeBackup(source, file, context);
  return `${describeBackup(file, source.meta, summary).trimEnd()}, from node ${id}\n${verifyAdvice}`;
}

const { BackupStart } = mprpc.maintenance.v1;

async function toBackupSource(
  stream: MessageStream<mprpc.maintenance.v1.BackupPart>,
  name: string,
): Promise<BackupSource> {
  const first = await stream.next();
  if (first.done === true) throw new Error(`${name} sent an empty backup`);
  const { index, term, bytes, revoked_certificates } = BackupStart.create(first.value.start ?? {});
  return {
    format: selectFormat(first.value.state, kvFormat),
    meta: { index, term },
    revokedCertificates: revoked_certificates,
    file: name,
    size: bytes,
    async *chunks(progress) {
      let crc = 0;
      let part: typeof first.value | undefined = first.value;
      while (part !== undefined) {
        const { state } = part;
        crc = crc32(state, 0, state.length, crc);
        if (crc !== part.crc)
          throw new Error(
            `checksum mismatch: the backup from ${name} was corrupted in transit; try again`,
          );
        progress.advance(state.length);
        yield state;
        part = (await stream.next()).value;
      }
    },
  };
}
