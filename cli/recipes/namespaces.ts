/** Chooses the namespace for `cron` and `queue`, and points to the others if the user has not named one. */

import { getInternals, type Clerk } from "../../clerk/clerk.js";
import { readJobOverview, type ReadRanges } from "../../kvserver/api/admin/jobOverview.js";
import { parseKey } from "../../kvserver/api/admin/keyText.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { formatWords, getNamespaceFlag } from "../../lib/shellCommand.js";
import { printError, type Terminal, type Values } from "../commandLine.js";
import { clusterFlags, parseTimeout } from "../openClerk.js";

export const recipeFlags = {
  "--namespace <prefix>":
    "the prefix of the namespace that the application uses, as text or hex:BYTES (default: none)",
  "--json": "print one JSON object per line",
  ...clusterFlags,
} as const;

type RecipeValues = Values<typeof recipeFlags>;

const nouns = { queues: "queues", schedules: "cron jobs" } as const;
const maxNamespaces = 10;
const scanTimeoutMs = 2_000;
const advice = "If the application uses a namespace, pass --namespace PREFIX";

/** Runs `list`. Without `--namespace`, then names on stderr the other namespaces that have items of this kind. */
export async function withNamespaceHint(
  { clerk, values, terminal }: { clerk: Clerk; values: RecipeValues; terminal: Terminal },
  kind: keyof typeof nouns,
  list: () => Promise<void>,
): Promise<void> {
  if (values.namespace !== undefined) return list();
  try {
    await list();
  } catch (error) {
    if (getErrorCode(error) !== "PERMISSION_DENIED") throw error;
    throw new Error(`${getErrorMessage(error)}. ${advice}`, { cause: error });
  }
  try {
    terminal.writeErr(await describeOthers(clerk, values, kind));
  } catch (error) {
    const reason =
      getErrorCode(error) === "PERMISSION_DENIED" ? "permission denied" : getErrorMessage(error);
    printError(terminal, `other namespaces were not searched (${reason}). ${advice}`);
  }
}

async function describeOthers(
  clerk: Clerk,
  values: RecipeValues,
  kind: keyof typeof nouns,
): Promise<string> {
  const { timeoutMs = scanTimeoutMs } = parseTimeout(values);
  const { calls } = getInternals(clerk);
  const options = calls.withSharedDeadline({ timeoutMs });
  const read: ReadRanges = async (reads) => (await calls.read("list", { reads }, options)).results;
  const overview = await readJobOverview(read, Date.now());
  const others = new Set(overview[kind].map(({ namespace }) => namespace));
  others.delete("");
  const lines = [...others]
    .slice(0, maxNamespaces)
    .map(
      (namespace) => `  ${formatWords(getNamespaceFlag(parseKey(namespace)), process.platform)}`,
    );
  if (others.size > maxNamespaces) lines.push(`  and ${others.size - maxNamespaces} more`);
  if (others.size > 0)
    lines.unshift(`Other namespaces have ${nouns[kind]}. To list them, pass one of:`);
  if (overview.isTruncated)
    lines.push(`Only some namespaces were searched, to limit the load. ${advice}`);
  return lines.map((line) => `${line}\n`).join("");
}
