/** Commands that the user may paste into a shell. */

import { useContext, useRef, useState } from "preact/hooks";
import type { NodeView, Overview } from "../../cluster/admin/apiTypes.js";
import { formatCliCommand, type CliCommand } from "../../lib/shellCommand.js";
import { LiveContext } from "./live.js";

/** The commands in a finding's remedy that connect to the cluster. */
const clientCommands = new Set(["admin", "doctor", "history", "member", "status", "user"]);

/** Shows a command that connects to the cluster on its own line, and what it needs besides. */
export function Command(command: CliCommand) {
  const { overview } = useContext(LiveContext);
  const target = getTarget(command.words, overview);
  const text = formatCliCommand(command, { connection: ["-f", target] });
  return (
    <>
      <Copyable key={text} text={text} />
      <small class="line">
        {text.includes("'") && "It is quoted for a POSIX shell. "}
        {target === "DATA_DIR" && "Replace DATA_DIR with the dataDir of a running node."}
        {target === "FILE" && "Replace FILE with the config file, or an embedded node's dataDir. "}
        {target !== "DATA_DIR" &&
          "If the cluster has a secret, certificates or users, set KV_SECRET, KV_CERTS or KV_LOGIN."}
      </small>
    </>
  );
}

function Copyable({ text }: { readonly text: string }) {
  const code = useRef<HTMLElement>(null);
  const [outcome, setOutcome] = useState("");
  const copy = async (): Promise<void> => {
    try {
      await navigator.clipboard.writeText(text);
      setOutcome("Copied");
    } catch {
      // Only a page on localhost or HTTPS has access to the clipboard.
      if (code.current !== null) getSelection()?.selectAllChildren(code.current);
      setOutcome("Selected: press Ctrl+C or ⌘C");
    }
  };
  return (
    <span class="copyable">
      <code class="command" ref={code}>
        <Words text={text} />
      </code>
      <button type="button" onClick={() => void copy()} onBlur={() => setOutcome("")}>
        Copy command
      </button>{" "}
      <small aria-live="polite">{outcome}</small>
    </span>
  );
}

/** Wraps only at spaces and between addresses. CSS alone can't prevent a break after a hyphen. */
export function Words({ text }: { readonly text: string }) {
  const parts = text.split(/( +|(?<=:\d+,))/);
  return (
    <>
      {parts.map((part, at) => (at % 2 === 0 ? <span class="word">{part}</span> : part || <wbr />))}
    </>
  );
}

/** Renders quoted commands as code. Quoted text that starts with a capital letter is a title, not a command. */
export function WithCommands({ text }: { readonly text: string }) {
  const { overview } = useContext(LiveContext);
  // The punctuation after a command stays on the command's last line.
  const parts = text.split(/"([a-z][^"]*"[.,;:)]*)/);
  return (
    <>
      {parts.map((part, at) => {
        if (at % 2 === 0) return part;
        const [command = "", punctuation] = part.split('"');
        return (
          <span class="phrase">
            <code>
              <Words text={formatRemedy(command, overview)} />
            </code>
            {punctuation}
          </span>
        );
      })}
    </>
  );
}

/** A remedy is prose, whose commands consist of plain words. */
function formatRemedy(command: string, overview: Overview | null): string {
  const words = command.split(" ").slice(2);
  const connects =
    command.startsWith("npx mprpc-raft ") &&
    clientCommands.has(words[0]!) &&
    !words.includes("--help");
  if (!connects) return command;
  return formatCliCommand({ words }, { connection: ["-f", getTarget(words, overview)] });
}

/** Returns the value for `-f`: the addresses of the nodes, or a placeholder. */
function getTarget(words: readonly string[], overview: Overview | null): string {
  if (overview === null) return "FILE";
  if (overview.isEmbedded) return "DATA_DIR";
  // Without a secret, a link works only on the node that has issued it.
  const isNeeded = ({ isSelf }: NodeView) => isSelf || words[0] !== "admin";
  const list = overview.nodes
    .filter(isNeeded)
    .flatMap(({ addresses }) => addresses.slice(0, 1))
    .join(",");
  return /^[\w[][\w.:,[\]-]*$/.test(list) ? list : "FILE";
}
