/** `mprpc-raft member`: lists and changes cluster membership. */

import { setTimeout as sleep } from "node:timers/promises";
import { getInternals, type Clerk, type ClerkSettings } from "../clerk/clerk.js";
import { ClerkError } from "../clerk/clerkError.js";
import type { ClusterMember, MemberList } from "../clerk/index.js";
import { clerkDefaults } from "../clerk/options.js";
import { parseAddress, isLoopbackHost } from "../lib/address.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { getDeployment, type NodeStatus } from "../proto/nodeStatus.js";
import {
  confirm,
  exitCodes,
  formatLocalCommand,
  parseInteger,
  type Command,
  type Terminal,
  type Values,
} from "./commandLine.js";
import { fetchClusterState, forecast, summarize, type PlannedChange } from "./member/forecast.js";
import { finishRemoval, type Removal } from "./member/removal.js";
import {
  getCertsDirectory,
  clusterFlags,
  parseTimeout,
  withClerk,
  reachAllMembers,
} from "./openClerk.js";
import { formatTable } from "./table.js";

const description = `Lists and changes the members of a running cluster. Each change prints the fault
tolerance before and after, asks for confirmation if it would decrease, and
waits until the change is complete.`;

const notes = `Exit codes: 0 success; 1 rejected, or no response; 2 usage error.`;

const flags = {
  "--yes": "do not ask for confirmation",
  "--json": "print JSON",
  "--learner": "the node replicates all data but does not vote",
  "--force": "remove it even if the remaining voters would have no quorum",
  ...clusterFlags,
} as const;

/** Polling interval while waiting for a membership change to complete. */
const pollMs = 100;
/** A change may bring a new leader. It reports each follower as unreachable until that follower's first reply. */
const maxFirstReplyMs = 2_000;
const clearLine = "\r\x1b[K";

const maxQueryMs = 5_000;

interface MemberContext {
  readonly fetchList: typeof fetchOwnList;
  readonly clerk: Clerk;
  readonly operands: readonly string[];
  readonly values: Values<typeof flags>;
  readonly terminal: Terminal;
}

/** Each handler resolves to the exit code. */
const subcommands = {
  list: {
    description: "show each member's role, reachability, lag in log entries and certificate ID",
    flags: ["json"],
    run: list,
  },
  add: {
    operands: "<host:port>",
    description: `register a member in advance; it becomes a voter once it has caught up. An
      embedded node, or one started with --join, adds itself`,
    flags: ["learner", "yes"],
    run: add,
  },
  promote: {
    operands: "<id>",
    description: "promote a learner to voter once it has caught up",
    flags: ["yes"],
    run: promote,
  },
  remove: {
    operands: "<id>",
    description: `remove a member, which then shuts down. Adds its certificate to revoked.txt in
      the --certs directory, and lists the secrets to rotate`,
    flags: ["force", "yes"],
    run: remove,
  },
  replace: {
    operands: "<id> <host:port|id>",
    description: "atomically replace a member with a new node or a learner",
    flags: ["yes"],
    run: replace,
  },
};

export const command = memberCommand({});

async function fetchOwnList(
  from: ClusterMember,
  known: MemberList,
  { clerk }: MemberContext,
): Promise<MemberList> {
  const { router, view } = getInternals(clerk).calls;
  const node = view.find(from.id);
  // Rejects the certificates that `known` revokes.
  if (node !== undefined) view.cluster.learn(known, node);
  const fetched = node && (await router.fetchList(node, maxQueryMs));
  if (fetched === undefined) throw new Error(`node ${from.id} does not respond`);
  return fetched;
}

/** Tests use both parameters to inject nodes. */
export function memberCommand(
  settings: ClerkSettings,
  fetchList = fetchOwnList,
): Command<typeof flags> {
  return {
    name: "npx mprpc-raft member",
    description,
    notes,
    flags,
    subcommands,
    async run(givenValues, operands, terminal) {
      const values = await reachAllMembers(givenValues, terminal);
      const { run } = subcommands[operands[0] as keyof typeof subcommands];
      return withClerk(values, terminal, settings, (clerk) =>
        run({ clerk, operands: operands.slice(1), values, terminal, fetchList }),
      );
    },
  };
}

async function list({ clerk, values, terminal }: MemberContext): Promise<number> {
  const state = await fetchClusterState(clerk, parseTimeout(values));
  const members = state.list;
  const text = `${summarize(state)}\n${formatMembers(members)}`;
  await terminal.writeOut(
    values.json === true ? `${printableJson(members)}\n` : escapeControls(text, "\n"),
  );
  return exitCodes.done;
}

function formatMembers({ leader, members }: MemberList): string {
  const hasCertificates = members.some(({ certificateId }) => certificateId !== undefined);
  const rows = members.map(({ id, role, addresses, reachable, behind, certificateId }) => [
    String(id),
    role,
    addresses.join(","),
    reachable === true ? "yes" : "no",
    behind === undefined ? "" : String(behind),
    ...(hasCertificates ? [certificateId ?? ""] : []),
  ]);
  const remarks = members.map((member) =>
    member.id === leader ? "leader" : describePendingChange(member),
  );
  const heading = ["id", "role", "address", "reachable", "lag"];
  return formatTable(hasCertificates ? [...heading, "certificate"] : heading, rows, remarks);
}

function describePendingChange({ becomesVoter, replaces }: ClusterMember): string | null {
  if (replaces !== undefined) return `will replace node ${replaces}`;
  return becomesVoter ? "will be promoted once it has caught up" : null;
}

async function add(context: MemberContext): Promise<number> {
  const { clerk, operands, values } = context;
  const [address = ""] = operands;
  const { learner = false } = values;
  return change(context, learner ? {} : { adds: "new" }, async () => {
    const { id } = await clerk.members.add(address, { learner });
    return id;
  });
}

async function promote(context: MemberContext): Promise<number> {
  const id = parseMemberId(context.operands[0]);
  return change(context, { adds: id }, async () => {
    await context.clerk.members.promote(id);
    return id;
  });
}

async function remove(context: MemberContext): Promise<number> {
  const { clerk, operands, values } = context;
  const id = parseMemberId(operands[0]);
  return change(context, { removes: id }, async () => {
    await clerk.members.remove(id, { force: values.force });
    return null;
  });
}

async function replace(context: MemberContext): Promise<number> {
  const [old, by = ""] = context.operands;
  const id = parseMemberId(old);
  const learner = /^[0-9]+$/.test(by) ? parseMemberId(by) : undefined;
  return change(context, { adds: learner ?? "new", removes: id }, async () => {
    const member = await context.clerk.members.replace(id, learner ?? by);
    return member.id;
  });
}

function parseMemberId(text = ""): number {
  return parseInteger("ID", text, 0, 2 ** 31 - 1);
}

/**
 * Prints the effect of a membership change, applies it, and waits for it to complete.
 * @param make applies the change and resolves to the ID of the added or promoted node, if any.
 */
async function change(
  context: MemberContext,
  planned: PlannedChange,
  make: () => Promise<number | null>,
): Promise<number> {
  const { clerk, values, terminal } = context;
  const before = await fetchClusterState(clerk, parseTimeout(values));
  const { removes: id } = planned;
  const removed = before.list.members.find((member) => member.id === id);
  if (id !== undefined && removed === undefined)
    throw new ClerkError(
      "REJECTED",
      `node ${id} is not a member of the cluster: see "npx mprpc-raft member list"`,
    );
  const { text, isWorse } = forecast(before, planned);
  await terminal.writeOut(`${text}\n`);
  if (isWorse && !(await confirm(terminal, "Continue?", values))) {
    await terminal.writeOut("Nothing was changed.\n");
    return exitCodes.failed;
  }
  const addedId = await make();
  const after = await waitForChange(context, before.list, addedId, id);
  if (terminal.stderrIsTty) terminal.writeErr(clearLine);
  const print = (lines: string): Promise<void> => terminal.writeOut(escapeControls(lines, "\n"));
  const setup = getSetup(context, before.reachability.nodes);
  const added = after.members.find((member) => member.id === addedId);
  if (added?.reachable !== false)
    await print(`${summarize(await fetchClusterState(clerk, {}, after))}\n`);
  else if (setup.isEmbedded) await print(describeEmbeddedStart(added, after));
  else await print(describeStart(added, after, setup));
  if (removed === undefined) return exitCodes.done;
  const { timeoutMs = clerkDefaults.timeoutMs } = parseTimeout(values);
  const fetchList: Removal["fetchList"] = (from, known) => context.fetchList(from, known, context);
  const removal = { ...setup, member: removed, list: after, timeoutMs, fetchList };
  await print(`\n${await finishRemoval(removal)}`);
  return exitCodes.done;
}

/** Returns how the cluster is deployed and secured, on which the advice after a change depends. */
function getSetup({ values, terminal }: MemberContext, nodes: readonly NodeStatus[]) {
  const certs = getCertsDirectory(values, terminal.env);
  const usesSecret = Boolean(values.secretFile || terminal.env["KV_SECRET"]);
  const isInsecure = nodes.some(({ status }) => status?.insecure);
  const acceptsPlaintext = (certs === undefined && !usesSecret) || isInsecure;
  const { stateMachine, isEmbedded } = getDeployment(nodes);
  const isStore = stateMachine === null;
  return { certs, usesSecret, isInsecure, acceptsPlaintext, isEmbedded, isStore };
}

/**
 * Waits until the membership change is complete, or can't proceed before the added node is started.
 * It then gives the members that were reachable `before` a moment to respond to a new leader.
 * @throws Error if the cluster has no leader for longer than the timeout.
 */
async function waitForChange(
  { clerk, values, terminal }: MemberContext,
  before: MemberList,
  addedId: number | null,
  removedId: number | undefined,
): Promise<MemberList> {
  const { timeoutMs = clerkDefaults.timeoutMs } = parseTimeout(values);
  const wereReachable = new Set(before.members.filter((it) => it.reachable).map(({ id }) => id));
  let leaderSeenAt = performance.now();
  let completedAt: number | undefined;
  for (;;) {
    // Ignore errors: they usually mean that a leader election is in progress.
    const now = await clerk.members.list().catch(() => null);
    if (now?.leader !== undefined) leaderSeenAt = performance.now();
    else if (performance.now() - leaderSeenAt > timeoutMs) {
      const problem = `no leader for ${timeoutMs} ms`;
      throw new Error(`membership change started, but ${problem}: see "npx mprpc-raft doctor"`);
    }
    const added = now?.members.find(({ id }) => id === addedId);
    const isPending =
      addedId === null
        ? now?.members.some(({ id }) => id === removedId)
        : added?.becomesVoter === true && added.reachable !== false;
    if (now?.leader !== undefined && now.oldVoters.length === 0 && !isPending) {
      completedAt ??= performance.now();
      const awaitsReply = now.members.some((it) => wereReachable.has(it.id) && !it.reachable);
      if (!awaitsReply || performance.now() - completedAt > maxFirstReplyMs) return now;
    }
    if (terminal.stderrIsTty && added !== undefined)
      terminal.writeErr(`${clearLine}node ${added.id} is ${added.behind ?? "some"} entries behind`);
    await sleep(pollMs);
  }
}

function describeEmbeddedStart({ id, addresses }: ClusterMember, { members }: MemberList): string {
  const replaced = members.find((each) => each.id === id)?.replaces;
  const peers = new Set(
    members.flatMap((each) => (each.id === replaced ? [] : (each.addresses[0] ?? []))),
  );
  return (
    `Node ${id} was added to the cluster. Start the new instance with an empty dataDir and:\n` +
    `  address: ${JSON.stringify(addresses[0])}, peers: ${JSON.stringify([...peers])}\n`
  );
}

function describeStart(
  { id, addresses }: ClusterMember,
  { members }: MemberList,
  { certs, usesSecret, isInsecure }: ReturnType<typeof getSetup>,
): string {
  const isLocal = isLoopbackHost(parseAddress(addresses[0] ?? "")?.host ?? "");
  const credentialFlags = [
    ...(usesSecret ? ["--secret-file", "FILE"] : []),
    ...(certs === undefined ? [] : ["--certs", "CERTS"]),
    ...(isInsecure && !isLocal ? ["--set", "plaintextPeers=true"] : []),
  ];
  const seeds = members
    .filter(({ reachable }) => reachable === true)
    .map((each) => each.addresses[0]);
  const addressFlags = ["--join", seeds.join(","), "--listen", addresses[0] ?? "HOST:PORT"];
  const join = formatLocalCommand({
    words: ["server"],
    flags: [...addressFlags, "--data-dir", "DIR", ...credentialFlags],
  });
  return (
    `Node ${id} was added to the cluster. To start it, run on the new machine:\n` +
    `  ${join}\n` +
    `For an embedded node, start the application at ${addresses[0]} with an empty dataDir instead.\n` +
    (certs === undefined
      ? ""
      : 'CERTS is a new certificate directory from "npx mprpc-raft cert node DIR --new NAME".\n')
  );
}
