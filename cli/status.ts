/** `mprpc-raft status`: prints one line per node and a summary of the cluster's health. */

import type { ClerkSettings, NodeStatus } from "../clerk/clerk.js";
import { diagnose } from "../cluster/admin/diagnosis/diagnosis.js";
import { formatBytes } from "../lib/bytes.js";
import { formatDuration, formatExactDuration } from "../lib/duration.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import {
  type ServerStatus,
  briefFields,
  getDeployment,
  getStateMachineName,
  isBrief,
} from "../proto/nodeStatus.js";
import { exitCodes, type Command } from "./commandLine.js";
import { clusterFlags, parseTimeout, withClerk } from "./openClerk.js";
import { formatTable } from "./table.js";

const description = `Prints each node's role, term, log position, revision, key count, data size,
session count, software version and cluster version, followed by the cluster
ID, the extent of the history and a health summary. For a custom state machine,
it prints the name and the size of the last snapshot instead of the store's
figures.

A version of "2 of 3" is healthy: the node supports cluster version 3, but the
cluster stays at 2, and can be rolled back, until the first append to a feed
(see "npx mprpc-raft docs upgrading").

"tls" shows the days until the node's certificate and its CA certificate expire,
"secret" if it uses a shared secret instead, and "plain" if it accepts
connections without TLS.
"-" marks a value that the node did not report.
Run "npx mprpc-raft doctor" for a detailed diagnosis.`;

const notes = `Exit codes: 0 success; 1 a node did not respond; 2 usage error.`;

const flags = {
  "--json": `print each node's full status as one JSON object, including the storage quota,
    oldest readable revision and lease count`,
  ...clusterFlags,
  "--timeout <ms>": "timeout for each node, not counting its peer probes (default 2000)",
} as const;

export const command = statusCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function statusCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    name: "npx mprpc-raft status",
    description,
    notes,
    flags,
    run(values, _operands, terminal) {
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
  if (status === null) return node;
  if (isBrief(status))
    return { ...node, status: Object.fromEntries(briefFields.map((name) => [name, status[name]])) };
  if (getStateMachineName(status.application) === null) return node;
  const load = status.load && omitStoreFields(status.load);
  return { ...node, status: { ...omitStoreFields(status), load } };
}

function omitStoreFields(fields: object): object {
  const isForStore = /keys|sessions|revision|history|dataBytes|limitingNode|leases|watch/i;
  return Object.fromEntries(Object.entries(fields).filter(([name]) => !isForStore.test(name)));
}

type Columns = Readonly<Record<string, (status: ServerStatus) => string | number>>;

const logColumns: Columns = {
  role: (status) => status.role,
  term: (status) => status.term,
  commit: (status) => status.commitIndex,
  applied: (status) => status.lastApplied,
  log: (status) => status.lastLogIndex,
};
const storeColumns: Columns = {
  revision: (status) => status.revision,
  keys: (status) => status.keys,
  data: (status) => formatBytes(status.dataBytes),
  sessions: (status) => status.sessions,
};
const customColumns: Columns = {
  snapshot: ({ snapshotBytes }) => (snapshotBytes > 0 ? formatBytes(snapshotBytes) : "-"),
};
const nodeColumns: Columns = {
  software: (status) => status.version || "-",
  version: formatVersion,
  tls: formatTls,
};
const briefColumns = new Set(["role", "term", "software"]);

/** Formats a table with one row per node, annotated with its problems, followed by the health summary. */
export function formatStatus(nodes: readonly NodeStatus[]): string {
  const { clusterId, sentence, findings } = diagnose(nodes, Date.now());
  const { stateMachine } = getDeployment(nodes);
  const remarks = nodes.map(({ id, address, problem, status }) => {
    if (status?.clusterId && status.clusterId !== clusterId)
      return `belongs to cluster ${status.clusterId}`;
    if (status?.waitingFor) return status.waitingFor;
    if (status?.role === "leader" && findings.some((finding) => finding.id === "no-leader"))
      return "has lost its quorum";
    if (status !== null && isBrief(status))
      return `details require ${stateMachine === null ? "permission to read all keys" : "a client certificate"}`;
    if (problem && address) return problem.replace(address, `node ${id}`); // The row has the address.
    return problem ?? findings.find(({ node }) => node === id)?.what ?? null;
  });
  const isRestricted = nodes.some(({ status }) => status !== null && isBrief(status));
  const advice = `Run npx mprpc-raft doctor${isRestricted ? " as an administrator" : ""} for causes and fixes.\n`;
  const more = findings.length === 0 ? "" : advice;
  const columns = {
    ...logColumns,
    ...(stateMachine === null ? storeColumns : customColumns),
    ...nodeColumns,
  };
  const rows = nodes.map((node) => formatRow(node, columns));
  const table = formatTable(["node", "address", ...Object.keys(columns)], rows, remarks);
  return `${table}\n${formatIdentity(clusterId, nodes)}${sentence}\n${more}`;
}

/** Formats the lines that say which cluster this is, and how far back its history reaches. */
export function formatIdentity(clusterId: string, nodes: readonly NodeStatus[]): string {
  const { stateMachine } = getDeployment(nodes);
  const machine = stateMachine === null ? "" : `State machine: ${stateMachine}\n`;
  return `${clusterId && `Cluster ID: ${clusterId}\n`}${machine}${formatHistory(nodes)}`;
}

/** Returns the leader's figures as a line, or "" if it has not reported any. */
function formatHistory(nodes: readonly NodeStatus[]): string {
  const leader = nodes.find(({ status }) => status?.role === "leader")?.status;
  if (!leader?.maxHistoryBytes) return "";
  const { maxHistoryMs, maxHistoryBytes, maxOldHistoryBytes } = leader;
  const of = maxOldHistoryBytes > 0 ? "of up to" : "of";
  const maxAge = maxHistoryMs > 0 ? ` ${of} ${formatExactDuration(maxHistoryMs)}` : "";
  const age = `at least ${formatDuration(leader.historyMs)}${maxAge}`;
  const size = `${formatBytes(leader.historyBytes)} of ${formatBytes(leader.historyLimitBytes)}`;
  const hasOldLimit = maxOldHistoryBytes > 0 && maxOldHistoryBytes < maxHistoryBytes;
  const oldSize = hasOldLimit ? ` (${formatBytes(maxOldHistoryBytes)} beyond 5 min)` : "";
  return `History: ${age}, ${size}${oldSize}, from revision ${leader.historyFloor}\n`;
}

function formatRow({ id, address, status, cppRole }: NodeStatus, columns: Columns): string[] {
  if (status === null) return [String(id), address, cppRole ?? ""];
  const cells = Object.entries(columns).map(([name, get]) =>
    isBrief(status) && !briefColumns.has(name) ? "-" : String(get(status)),
  );
  return [String(id), address, ...cells];
}

/** Formats the "tls" column: days until expiry, such as "364 d (CA 3649 d)", or "plain", or both, or "secret". */
function formatTls(status: ServerStatus): string {
  const { certificateExpiresAtMs, caExpiresAtMs, insecure, usesSecret } = status;
  if (usesSecret) return "secret";
  const days = `${daysUntil(certificateExpiresAtMs)} d (CA ${daysUntil(caExpiresAtMs)} d)`;
  const parts = [...(certificateExpiresAtMs > 0 ? [days] : []), ...(insecure ? ["plain"] : [])];
  return parts.join(", ");
}

function daysUntil(ms: number): number {
  return Math.floor((ms - Date.now()) / (24 * 3600 * 1000));
}

function formatVersion({ clusterVersion, knownVersion }: ServerStatus): string {
  return knownVersion > clusterVersion
    ? `${clusterVersion} of ${knownVersion}`
    : String(clusterVersion);
}
