/** `mprpc member`: shows and changes the nodes of a cluster. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Member, Members } from "../clerk/calls/members.js";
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
import { fetchClusterState, forecast, summaryOf, type Change } from "./member/forecast.js";
import { certsOf, clusterFlags, clusterHelp, timeoutOf, withClerk } from "./openClerk.js";
import { findSubcommand } from "./subcommands.js";
import { formatTable } from "../lib/table.js";

const help = `Usage: mprpc member COMMAND ...

Shows and changes the nodes of a running cluster.

  list [--json]
      what each node does, whether it answers, and how many entries of the log
      it lacks
  add HOST:PORT [--learner]
      add a node, which becomes a voter when it has caught up. A node that
      starts with "mprpc server --join" adds itself; this command keeps a place
      for it. --learner: the node gets all data, but never votes
  promote ID
      let a learner vote as soon as it has caught up
  remove ID [--force]
      remove a node, which then stops. The cluster refuses this if too few of
      the others answer. --force: remove it although the cluster stops then
  replace ID HOST:PORT
      exchange a node for a new one in a single step. In place of HOST:PORT the
      id of a learner will do

Each change says first how many failures the cluster survives before and after
it, asks if that number falls, and waits until the change is complete.

${clusterHelp}
  --yes              ask nothing
  --timeout MS       give up after MS milliseconds without an answer (30000)
  -h, --help

Exit codes: 0 done; 1 the cluster refused, or did not answer; 2 wrong usage.
`;

const flags = {
  ...clusterFlags,
  json: { type: "boolean" },
  learner: { type: "boolean" },
  force: { type: "boolean" },
  yes: { type: "boolean" },
} as const;

/** Between two looks whether a change is complete. */
const pollMs = 100;
const clearLine = "\r\x1b[K";

interface Given {
  readonly clerk: Clerk;
  readonly operands: readonly string[];
  readonly values: Values<typeof flags>;
  readonly terminal: Terminal;
}

/** Each resolves to the exit code. */
const subcommands = {
  list: { takes: [], flags: ["json"], run: list },
  add: { takes: ["HOST:PORT"], flags: ["learner", "yes"], run: add },
  promote: { takes: ["ID"], flags: ["yes"], run: promote },
  remove: { takes: ["ID"], flags: ["force", "yes"], run: remove },
  replace: { takes: ["ID", "HOST:PORT"], flags: ["yes"], run: replace },
};

export const command = memberCommand({});

/** @param settings for a Clerk that a test provides with its own nodes. */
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

async function list({ clerk, values, terminal }: Given): Promise<number> {
  const state = await fetchClusterState(clerk, timeoutOf(values));
  const members = state.list;
  const text = `${summaryOf(state)}\n${formatMembers(members)}`;
  await terminal.writeOut(
    values.json === true ? `${printableJson(members)}\n` : escapeControls(text, "\n"),
  );
  return exitCodes.done;
}

function formatMembers({ leader, members }: Members): string {
  const rows = members.map(({ id, role, addresses, answers, behind }) => [
    String(id),
    role,
    addresses.join(","),
    answers === true ? "yes" : "no",
    behind === undefined ? "" : String(behind),
  ]);
  const notes = members.map((member) => (member.id === leader ? "leads" : planOf(member)));
  return formatTable(["id", "role", "address", "answers", "behind"], rows, notes);
}

function planOf({ becomesVoter, replaces }: Member): string | null {
  if (replaces !== undefined) return `will replace node ${replaces}`;
  return becomesVoter ? "will vote when it has caught up" : null;
}

async function add(given: Given): Promise<number> {
  const { clerk, operands, values } = given;
  const [address = ""] = operands;
  const { learner = false } = values;
  return change(given, learner ? {} : { adds: "new" }, async () => {
    const { id } = await clerk.members.add(address, { learner });
    return id;
  });
}

async function promote(given: Given): Promise<number> {
  const id = idOf(given.operands[0]);
  return change(given, { adds: id }, async () => {
    await given.clerk.members.promote(id);
    return id;
  });
}

async function remove(given: Given): Promise<number> {
  const { clerk, operands, values } = given;
  const id = idOf(operands[0]);
  return change(given, { removes: id }, async () => {
    await clerk.members.remove(id, { force: values.force });
    return null;
  });
}

async function replace(given: Given): Promise<number> {
  const [old, by = ""] = given.operands;
  const id = idOf(old);
  const learner = /^[0-9]+$/.test(by) ? idOf(by) : undefined;
  return change(given, { adds: learner ?? "new", removes: id }, async () => {
    const member = await given.clerk.members.replace(id, learner ?? by);
    return member.id;
  });
}

function idOf(text = ""): number {
  return parseInteger("ID", text, 0, 2 ** 31 - 1);
}

/**
 * Says what the change does, makes it, and waits until it is complete.
 * @param make resolves to the id of the node that comes, if one does.
 */
async function change(
  given: Given,
  planned: Change,
  make: () => Promise<number | null>,
): Promise<number> {
  const { clerk, values, terminal } = given;
  const now = await fetchClusterState(clerk, timeoutOf(values));
  const { removes: id } = planned;
  if (id !== undefined && now.list.members.every((member) => member.id !== id))
    throw new ClerkError("REJECTED", `there is no node ${id}: see "mprpc member list"`);
  const { text, isWorse } = forecast(now, planned);
  await terminal.writeOut(`${text}\n`);
  if (isWorse && !(await confirm(terminal, "Go on?", values))) {
    await terminal.writeOut("Nothing was changed.\n");
    return exitCodes.failed;
  }
  const result = await completion(given, await make());
  if (terminal.stderrIsTty) terminal.writeErr(clearLine);
  await terminal.writeOut(escapeControls(result, "\n"));
  return exitCodes.done;
}

/**
 * Waits until no voter comes or goes any more, and returns what to tell the user.
 * @throws Error when the cluster has no leader for too long.
 */
async function completion(given: Given, id: number | null): Promise<string> {
  const { clerk, values, terminal } = given;
  const { timeoutMs = clerkDefaults.timeoutMs } = timeoutOf(values);
  let ledAt = performance.now();
  for (;;) {
    // Without an answer, the leader is probably changing.
    const now = await clerk.members.list().catch(() => null);
    if (now?.leader !== undefined) ledAt = performance.now();
    else if (performance.now() - ledAt > timeoutMs) {
      const problem = `the cluster has had no leader for ${timeoutMs} ms`;
      throw new Error(`the change has begun, but ${problem}: see "mprpc doctor"`);
    }
    const member = now?.members.find((each) => each.id === id);
    const isChanging = now === null || now.leader === undefined || now.oldVoters.length > 0;
    if (!isChanging && member?.answers === false) return startText(given, member, now);
    if (!isChanging && member?.becomesVoter !== true)
      return `${summaryOf(await fetchClusterState(clerk, {}, now))}\n`;
    if (terminal.stderrIsTty && member !== undefined)
      terminal.writeErr(`${clearLine}node ${member.id} lacks ${member.behind ?? "some"} entries`);
    await sleep(pollMs);
  }
}

function startText(
  { values, terminal }: Given,
  { id, addresses }: Member,
  { members }: Members,
): string {
  const seeds = members.filter(({ answers }) => answers === true).map((each) => each.addresses[0]);
  const join = `mprpc server --join ${seeds.join(",")} --listen ${addresses[0]}`;
  const certs = certsOf(values, terminal.env) === undefined ? "" : " --certs DIR";
  return (
    `Node ${id} has its place in the cluster. Start it on its machine:\n` +
    `  ${join} --data-dir DIR --cluster-key FILE${certs}\n`
  );
}
