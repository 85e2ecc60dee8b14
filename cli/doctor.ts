/** `mprpc-raft doctor`: diagnoses cluster problems and suggests fixes. */
import type { ClerkSettings, NodeStatus } from "../clerk/clerk.js";
import type { Finding } from "../cluster/admin/apiTypes.js";
import { diagnose, type Verdict } from "../cluster/admin/diagnosis/diagnosis.js";
import { exitCodes, type Command } from "./commandLine.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { clusterFlags, parseTimeout, withClerk } from "./openClerk.js";
import { formatIdentity } from "./status.js";

const description = `Queries all nodes and reports each problem with its cause and a suggested fix,
most severe first. Each node probes its peers, and the fault tolerance is
computed from the working links.

  critical   clients are affected now
  warning    the cluster is at risk of an outage
  notice     not urgent`;

const notes = `Exit codes: 0 healthy, or only notices; 1 warnings or critical problems; 2 usage
error.`;

const flags = {
  "--json": "print the report as one JSON object",
  ...clusterFlags,
  "--timeout <ms>": "timeout for each node, not counting its peer probes (default 2000)",
} as const;

export const command = doctorCommand({});

/** @param settings Clerk overrides, which tests use to inject nodes. */
export function doctorCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    name: "npx mprpc-raft doctor",
    description,
    notes,
    flags,
    run(values, _operands, terminal) {
      return withClerk(values, terminal, settings, async (clerk) => {
        const nodes = await clerk.status({ ...parseTimeout(values), probe: true });
        const verdict = diagnose(nodes, Date.now());
        const text = values.json === true ? `${printableJson(verdict)}\n` : report(verdict, nodes);
        await terminal.writeOut(escapeControls(text, "\n"));
        const isWell = verdict.severity === "ok" || verdict.severity === "notice";
        return isWell ? exitCodes.done : exitCodes.failed;
      });
    },
  };
}

function report({ clusterId, sentence, findings }: Verdict, nodes: readonly NodeStatus[]): string {
  const cluster = formatIdentity(clusterId, nodes);
  return [`${cluster}${sentence}\n`, ...findings.map(paragraph)].join("\n");
}

function paragraph({ severity, what, why, remedy }: Finding): string {
  return `${severity}: ${what}\n${wrapped("Why: ", why)}${wrapped("Do:  ", remedy)}`;
}

/** Wraps `text` at 80 columns, with a hanging indent. */
function wrapped(label: string, text: string): string {
  const lines = text.replaceAll(/(.{1,73})(?:\s+|$)/g, "       $1\n");
  return `  ${label}${lines.trimStart()}`;
}
