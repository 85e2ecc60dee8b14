/** `mprpc status`: prints one line per node and a summary of the cluster's health. */
import type { ServerStatus } from "../clerk/calls/serverNode.js";
import type { ClerkSettings, NodeStatus } from "../clerk/clerk.js";
import { diagnose } from "../cluster/admin/diagnosis/diagnosis.js";
import { checkOperands, exitCodes, type Command } from "../lib/commandLine.js";
import { formatBytes } from "../lib/bytes.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { clusterFlags, clusterHelp, parseTimeout, withClerk } from "./openClerk.js";
import { formatTable } from "../lib/table.js";
import { briefFields, isBrief } from "../proto/status.js";

const help = `Usage: mprpc status [options]

Prints each node's role, term, log position, revision, key count, data size,
session count, software version and cluster version, followed by the cluster ID
and a health summary. A version of "1 of 2" means that the node supports cluster
version 2 and is waiting for the other nodes to be upgraded. "tls" shows the
days until the node's certificate and its CA certificate expire, "secret" if it
uses a shared secret instead, and "plain" if it accepts connections without TLS.
"-" marks a value that the node did not report.
Run "mprpc doctor" for a detailed diagnosis.

${clusterHelp}
  --json             print each node's full status as one JSON object, including
                     the storage quota, oldest readable revision and lease count
  --timeout MS       timeout for each node, not counting its peer probes
                     (default 2000)
  -h, --help

Exit codes: 0 success; 1 a node did not respond; 2 usage error.
`;

const flags = { ...clusterFlags, json: { type: "boolean" } } as const;

export const command = statusCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function statusCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    run(values, operands, terminal) {
      checkOperands("status", [], operands);
      return withClerk(values, terminal, settings, async (clerk) => {
        const nodes = await clerk.status({ ...parseTimeout(values), probe: true });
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

/** Formats one JSON line per node. */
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

/** Formats a table with one row per node, annotated with its problems, followed by the health summary. */
export function formatStatus(nodes: readonly NodeStatus[]): string {
  const { clusterId, sentence, findings } = diagnose(nodes, Date.now());
  const notes = nodes.map(({ id, problem, status }) => {
    if (status?.ClusterId && status.ClusterId !== clusterId)
      return `belongs to cluster ${status.ClusterId}`;
    if (status?.WaitingFor) return status.WaitingFor;
    if (status !== null && isBrief(status)) return "details require permission to read all keys";
    return problem ?? findings.find(({ node }) => node === id)?.what ?? null;
  });
  const more = findings.length === 0 ? "" : "Run mprpc doctor for causes and fixes.\n";
  const cluster = clusterId && `Cluster ID: ${clusterId}\n`;
  return `${formatTable(columns, nodes.map(row), notes)}\n${cluster}${sentence}\n${more}`;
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
  return [String(id), address, ...log, ...data, software, formatVersion(status), formatTls(status)];
}

/** Formats the "tls" column: days until expiry, such as "364/3649 d", or "plain", or both, or "secret". */
function formatTls(status: ServerStatus): string {
  const { CertificateExpiresAtMs, CaExpiresAtMs, Insecure, UsesSecret } = status;
  if (UsesSecret) return "secret";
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

function formatVersion({ ClusterVersion, KnownVersion }: ServerStatus): string {
  return KnownVersion > ClusterVersion
    ? `${ClusterVersion} of ${KnownVersion}`
    : String(ClusterVersion);
}
