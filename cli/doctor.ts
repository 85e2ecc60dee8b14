/** `mprpc doctor`: says in plain words what is wrong with a cluster. */
import type { ClerkSettings } from "../clerk/clerk.js";
import type { Finding } from "../kvserver/admin/api/types.js";
import { diagnose, type Verdict } from "../kvserver/admin/diagnosis.js";
import { checkOperands, exitCodes, type Command } from "../lib/commandLine.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { clusterFlags, clusterHelp, timeoutOf, withClerk } from "./openClerk.js";

const help = `Usage: mprpc doctor [options]

Asks all nodes of a cluster how they are, and says what is wrong, why, and what
to do: the worst first. Each node probes all others, and the fault tolerance is
computed from the links that work.

  critical   clients notice it now
  warning    the next failure may stop the cluster, or something soon will
  notice     there is time

${clusterHelp}
  --json             print the same as one JSON object
  --timeout MS       wait MS milliseconds for each node, plus the time for
                     its probes (2000)
  -h, --help

Exit codes: 0 all is well, apart from notices; 1 something is wrong; 2 wrong
usage.
`;

const flags = { ...clusterFlags, json: { type: "boolean" } } as const;

export const command = doctorCommand({});

/** @param settings for a Clerk that a test provides with its own nodes. */
export function doctorCommand(settings: ClerkSettings): Command<typeof flags> {
  return {
    help,
    flags,
    run(values, operands, terminal) {
      checkOperands("doctor", [], operands);
      return withClerk(values, terminal, settings, async (clerk) => {
        const verdict = diagnose(
          await clerk.status({ ...timeoutOf(values), probe: true }),
          Date.now(),
        );
        const text = values.json === true ? `${printableJson(verdict)}\n` : report(verdict);
        await terminal.writeOut(escapeControls(text, "\n"));
        const isWell = verdict.severity === "ok" || verdict.severity === "notice";
        return isWell ? exitCodes.done : exitCodes.failed;
      });
    },
  };
}

function report({ sentence, findings }: Verdict): string {
  return [`${sentence}\n`, ...findings.map(paragraph)].join("\n");
}

function paragraph({ severity, what, why, doNext }: Finding): string {
  return `${severity}: ${what}\n${wrapped("Why: ", why)}${wrapped("Do:  ", doNext)}`;
}

/** Lines of at most 80 characters. */
function wrapped(label: string, text: string): string {
  const lines = text.replaceAll(/(.{1,73})(?:\s+|$)/g, "       $1\n");
  return `  ${label}${lines.trimStart()}`;
}
