/** Commands that the user may paste into a shell. */

import { useContext } from "preact/hooks";
import type { NodeView, Overview } from "../../cluster/admin/apiTypes.js";
import { LiveContext } from "./live.js";

/** Matches a command that connects to the cluster, up to the place for `-f`. */
const clientCommand =
  /^npx mprpc-raft ((queue|kv) \w+|admin link( http\S+)?|(doctor|status|history|member|user)\b.*)/;

interface CommandProps {
  readonly text: string;
  /** The placeholders in `text`, as a phrase. */
  readonly fillIn?: string;
}

/** Shows a command on its own line, and what it needs besides. */
export function Command({ text, fillIn }: CommandProps) {
  const { overview } = useContext(LiveContext);
  const target = getTarget(text, overview);
  return (
    <>
      <code class="command">{addTarget(text, overview)}</code>
      <small class="line">
        {fillIn && `Fill in ${fillIn}, quoted for your shell. `}
        {target === "DATA_DIR" && "Replace DATA_DIR with the dataDir of a running node."}
        {target === "FILE" && "Replace FILE with the config file, or an embedded node's dataDir. "}
        {target !== "DATA_DIR" &&
          "If the cluster has a secret, certificates or users, set KV_SECRET, KV_CERTS or KV_LOGIN."}
      </small>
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
            <code>{addTarget(command, overview)}</code>
            {punctuation}
          </span>
        );
      })}
    </>
  );
}

function addTarget(command: string, overview: Overview | null): string {
  if (command.endsWith(" --help")) return command;
  return command.replace(clientCommand, (start) => `${start} -f ${getTarget(command, overview)}`);
}

/** Returns the value for `-f`: the addresses of the nodes, or a placeholder. */
function getTarget(command: string, overview: Overview | null): string {
  if (overview === null) return "FILE";
  if (overview.isEmbedded) return "DATA_DIR";
  // Without a secret, a link works only on the node that has issued it.
  const isNeeded = ({ isSelf }: NodeView) => isSelf || !command.startsWith("npx mprpc-raft admin");
  const list = overview.nodes
    .filter(isNeeded)
    .flatMap(({ addresses }) => addresses.slice(0, 1))
    .join(",");
  if (/^\w[\w.:,-]*$/.test(list)) return list;
  // A shell would expand the brackets of an IPv6 address.
  return /^[\w[][\w.:,[\]-]*$/.test(list) ? `"${list}"` : "FILE";
}
