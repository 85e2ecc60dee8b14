/** `mprpc status`: a line for each node of a cluster, and a verdict. */
import type { ServerStatus } from "../clerk/calls/serverNode.js";
import type { ClerkSettings, NodeStatus } from "../clerk/clerk.js";
import { diagnose } from "../kvserver/admin/diagnosis.js";
import { checkOperands, exitCodes, type Command } from "../lib/commandLine.js";
import { formatBytes } from "../lib/bytes.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { clusterFlags, clusterHelp, timeoutOf, withClerk } from "./openClerk.js";
import { formatTable } from "../lib/table.js";
import { briefFields, isBrief } from "../proto/status.js";

const help = `Usage: mprpc status [options]

Prints the role, term and log position of every node, the revision of its data,
how many keys, client sessions and bytes of data it has, its software version,
and the cluster version. "1 of 2" means that the node supports cluster version
2, and waits for the other nodes to be upgraded. "tls" shows the days until the
node's certificate and its CA certificate expire, and "plain" if the node
accepts connections without TLS. "-" marks a value that the node did not report.
Below is what this means for the cluster; "mprpc doctor" says more.

${clusterHelp}
  --json             print all that each node says as one JSON object: also the
                     limit of the data, the oldest revision that can be read,
                     and the number of leases
  --timeout MS       wait MS milliseconds for each node, plus the time for
                     its probes (2000)
  -h, --help

Exit codes: 0 done; 1 a node did not answer; 2 wrong usage.
`;

const flags = { ...clusterFlags, json: { type: "boolean" } } as const;

export const command = statusCommand({});

/** @param settings for a Clerk that a test provides with its own nodes. */
export function statusCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    run(values, operands, terminal) {
      checkOperands("status", [], operands);
      return withClerk(values, terminal, settings, async (clerk) => {
        const nodes = await clerk.status({ ...timeoutOf(values), probe: true });
        const isJson = values.json === true;
        await terminal.writeOut(
          isJson ? jsonLines(nodes) : escapeControls(formatStatus(nodes), "\n"),
        );
        const allRespond = nodes.every(
          (node) => node.status !== null || node.cppRole !== undefined,
        );
        return allRespond ? exitCodes.done : exitCodes.failed;
      });
    },
  };
}

/** A line for each node. */
export function jsonLines(nodes: readonly NodeStatus[]): string {
  return nodes.map((node) => `${printableJson(omitUnreported(node))}\n`).join("");
}

function omitUnreported(node: NodeStatus): object {
  const { status } = node;
  if (status === null || !isBrief(status)) return node;
  return { ...node, status: Object.fromEntries(briefFields.map((name) => [name, status[name]])) };
}

const columns = [
  "node",
  "address",
  "role",
  "term",
  "commit",
  "applied",
  "log",
  "revision",
  "keys",
  "data",
  "sessions",
  "software",
  "version",
  "tls",
];

/** A heading and a line for each node, with its problem, and what that means for the cluster. */
export function formatStatus(nodes: readonly NodeStatus[]): string {
  const { sentence, findings } = diagnose(nodes, Date.now());
  const notes = nodes.map(({ id, problem, status }) => {
    if (status !== null && isBrief(status)) return "details require permission to read all keys";
    return problem ?? findings.find(({ node }) => node === id)?.what ?? null;
  });
  const more = findings.length === 0 ? "" : "mprpc doctor says why, and what to do.\n";
  return `${formatTable(columns, nodes.map(row), notes)}\n${sentence}\n${more}`;
}

function row({ id, address, status, cppRole }: NodeStatus): readonly string[] {
  if (status === null) return [String(id), address, cppRole ?? ""];
  const { Role, Term, CommitIndex, LastApplied, LastLogIndex, Revision, Keys, Sessions } = status;
  const software = status.Version || "-";
  if (isBrief(status)) {
    const known: Record<string, string> = {
      node: String(id),
      address,
      role: Role,
      term: String(Term),
      software,
    };
    return columns.map((name) => known[name] ?? "-");
  }
  const log = [Role, Term, CommitIndex, LastApplied, LastLogIndex].map(String);
  const data = [String(Revision), String(Keys), formatBytes(status.DataBytes), String(Sessions)];
  return [String(id), address, ...log, ...data, software, versionOf(status), tlsOf(status)];
}

/** Such as "364/3649 d", "plain", or both. */
function tlsOf({ CertificateExpiresAtMs, CaExpiresAtMs, Insecure }: ServerStatus): string {
  const days = [CertificateExpiresAtMs, CaExpiresAtMs].map(daysUntil).join("/");
  const parts = [
    ...(CertificateExpiresAtMs > 0 ? [`${days} d`] : []),
    ...(Insecure ? ["plain"] : []),
  ];
  return parts.join(", ");
}

function daysUntil(ms: number): number {
  return Math.floor((ms - Date.now()) / (24 * 3600 * 1000));
}

function versionOf({ ClusterVersion, KnownVersion }: ServerStatus): string {
  // Older programs send neither.
  const version = Math.max(1, ClusterVersion);
  return KnownVersion > version ? `${version} of ${KnownVersion}` : String(version);
}
