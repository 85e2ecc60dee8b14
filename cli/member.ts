/** `mprpc member`: lists and changes cluster membership. */
import { setTimeout as sleep } from "node:timers/promises";
import type { ClusterMember, MemberList } from "../clerk/calls/members.js";
import type { Clerk, ClerkSettings } from "../clerk/clerk.js";
import { clerkDefaults } from "../clerk/options.js";
import {
  confirm,
  exitCodes,
  parseInteger,
  type Command,
  type Terminal,
  type Values,
} from "../lib/commandLine.js";
import { ClerkError } from "../clerk/errors.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { fetchClusterState, forecast, summarize, type PlannedChange } from "./member/forecast.js";
import {
  getCertsDirectory,
  clusterFlags,
  clusterHelp,
  parseTimeout,
  withClerk,
} from "./openClerk.js";
import { findSubcommand } from "./subcommands.js";
import { formatTable } from "../lib/table.js";

const help = `Usage: mprpc member COMMAND ...

Lists and changes the members of a running cluster.

  list [--json]
      show each member's role, reachability and replication lag in log entries
  add HOST:PORT [--learner]
      add a member, which becomes a voter once it has caught up. A node started
      with "mprpc server --join" adds itself; this command registers it in
      advance. --learner: the node replicates all data but does not vote
  promote ID
      promote a learner to voter once it has caught up
  remove ID [--force]
      remove a member, which then shuts down. Rejected if the remaining voters
      would have no quorum. --force: remove it even if quorum is lost
  replace ID HOST:PORT
      atomically replace a member with a new node. A learner's ID may be given
      instead of HOST:PORT

Each change prints the fault tolerance before and after, asks for confirmation
if it would decrease, and waits until the change is complete.

${clusterHelp}
  --yes              do not ask for confirmation
  --timeout MS       request timeout (default 30000)
  -h, --help

Exit codes: 0 success; 1 rejected, or no response; 2 usage error.
`;

const flags = {
  ...clusterFlags,
  json: { type: "boolean" },
  learner: { type: "boolean" },
  force: { type: "boolean" },
  yes: { type: "boolean" },
} as const;

/** Polling interval while waiting for a membership change to complete. */
const pollMs = 100;
const clearLine = "\r\x1b[K";

interface MemberContext {
  readonly clerk: Clerk;
  readonly operands: readonly string[];
  readonly values: Values<typeof flags>;
  readonly terminal: Terminal;
}

/** Each handler resolves to the exit code. */
const subcommands = {
  list: { takes: [], flags: ["json"], run: list },
  add: { takes: ["HOST:PORT"], flags: ["learner", "yes"], run: add },
  promote: { takes: ["ID"], flags: ["yes"], run: promote },
  remove: { takes: ["ID"], flags: ["force", "yes"], run: remove },
  replace: { takes: ["ID", "HOST:PORT"], flags: ["yes"], run: replace },
};

export const command = memberCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function memberCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    subcommands,
    run(values, operands, terminal) {
      const common = Object.keys(clusterFlags);
      const { run } = findSubcommand("member", subcommands, operands, values, common);
      return withClerk(values, terminal, settings, (clerk) =>
        run({ clerk, operands: operands.slice(1), values, terminal }),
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
  const rows = members.map(({ id, role, addresses, reachable, behind }) => [
    String(id),
    role,
    addresses.join(","),
    reachable === true ? "yes" : "no",
    behind === undefined ? "" : String(behind),
  ]);
  const notes = members.map((member) =>
    member.id === leader ? "leader" : describePendingChange(member),
  );
  return formatTable(["id", "role", "address", "reachable", "lag"], rows, notes);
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
  const now = await fetchClusterState(clerk, parseTimeout(values));
  const { removes: id } = planned;
  if (id !== undefined && now.list.members.every((member) => member.id !== id))
    throw new ClerkError(
      "REJECTED",
      `node ${id} is not a member of the cluster: see "mprpc member list"`,
    );
  const { text, isWorse } = forecast(now, planned);
  await terminal.writeOut(`${text}\n`);
  if (isWorse && !(await confirm(terminal, "Continue?", values))) {
    await terminal.writeOut("Nothing was changed.\n");
    return exitCodes.failed;
  }
  const result = await completion(context, await make());
  if (terminal.stderrIsTty) terminal.writeErr(clearLine);
  await terminal.writeOut(escapeControls(result, "\n"));
  return exitCodes.done;
}

/**
 * Waits for the membership change to complete, and returns the message to print.
 * @throws Error if the cluster has no leader for longer than the timeout.
 */
async function completion(context: MemberContext, id: number | null): Promise<string> {
  const { clerk, values, terminal } = context;
  const { timeoutMs = clerkDefaults.timeoutMs } = parseTimeout(values);
  let leaderSeenAt = performance.now();
  for (;;) {
    // Ignore errors: they usually mean that a leader election is in progress.
    const now = await clerk.members.list().catch(() => null);
    if (now?.leader !== undefined) leaderSeenAt = performance.now();
    else if (performance.now() - leaderSeenAt > timeoutMs) {
      const problem = `no leader for ${timeoutMs} ms`;
      throw new Error(`membership change started, but ${problem}: see "mprpc doctor"`);
    }
    const member = now?.members.find((each) => each.id === id);
    const isChanging = now === null || now.leader === undefined || now.oldVoters.length > 0;
    if (!isChanging && member?.reachable === false) return startText(context, member, now);
    if (!isChanging && member?.becomesVoter !== true)
      return `${summarize(await fetchClusterState(clerk, {}, now))}\n`;
    if (terminal.stderrIsTty && member !== undefined)
      terminal.writeErr(
        `${clearLine}node ${member.id} is ${member.behind ?? "some"} entries behind`,
      );
    await sleep(pollMs);
  }
}

function startText(
  { values, terminal }: MemberContext,
  { id, addresses }: ClusterMember,
  { members }: MemberList,
): string {
  const seeds = members
    .filter(({ reachable }) => reachable === true)
    .map((each) => each.addresses[0]);
  const join = `mprpc server --join ${seeds.join(",")} --listen ${addresses[0]}`;
  const certs = getCertsDirectory(values, terminal.env) === undefined ? "" : " --certs DIR";
  return (
    `Node ${id} was added to the cluster. To start it, run on the new machine:\n` +
    `  ${join} --data-dir DIR --cluster-key FILE${certs}\n`
  );
}
