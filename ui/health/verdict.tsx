import type { Finding, Overview, Severity } from "../../cluster/admin/types.js";
import { clockTime } from "../format.js";
import type { Live } from "../api.js";

const severityNames = { ok: "", notice: "Notice", warning: "Warning", critical: "Critical" };

export function Verdict({ live }: { readonly live: Live }) {
  const { overview, isLive } = live;
  if (!isLive) return <Disconnected live={live} />;
  if (overview === null) return <h1>Connecting…</h1>;
  if (overview.isBrief && overview.leader !== null)
    return (
      <div role="status">
        <h1>Node {overview.leader} is the leader.</h1>
        <p class="quiet">Health, load and usage require read permission for all keys.</p>
      </div>
    );
  return (
    <div role="status">
      <Headline severity={overview.verdict}>{overview.sentence}</Headline>
      <ul class="findings">
        {overview.findings.map((finding) => (
          <FindingItem
            key={`${finding.id} ${finding.node}`}
            finding={finding}
            isAlone={overview.findings.length === 1}
          />
        ))}
      </ul>
    </div>
  );
}

interface HeadlineProps {
  readonly severity: Severity;
  readonly children: string;
}

function Headline({ severity, children }: HeadlineProps) {
  const isFine = severity === "ok" || severity === "notice";
  return (
    <h1 class={severity}>
      <svg viewBox="0 0 24 24" aria-hidden="true">
        <circle cx="12" cy="12" r="10" />
        <path d={isFine ? "M7 12.5l3.5 3.5L17 9" : "M12 6.5v7M12 17v.5"} />
      </svg>
      <span>{children}</span>
    </h1>
  );
}

interface FindingItemProps {
  readonly finding: Finding;
  /** True if this is the only finding. Its title is then omitted, because the headline repeats it. */
  readonly isAlone: boolean;
}

function FindingItem({ finding: { severity, what, why, remedy }, isAlone }: FindingItemProps) {
  return (
    <li class={severity}>
      {!isAlone && (
        <h2>
          <small>{severityNames[severity]}</small> {what}
        </h2>
      )}
      <p>{why}.</p>
      <p>
        <b>What to do:</b> <WithCommands text={`${remedy}.`} />
      </p>
    </li>
  );
}

/** Renders quoted commands as code. Quoted text that starts with a capital letter is a title, not a command. */
function WithCommands({ text }: { readonly text: string }) {
  const parts = text.split(/"([a-z][^"]*)"/);
  return <>{parts.map((part, at) => (at % 2 === 0 ? part : <code>{part}</code>))}</>;
}

/** Shown while disconnected. Lists the other nodes, because the node serving the UI may be the one that failed. */
function Disconnected({ live: { overview, receivedMs } }: { readonly live: Live }) {
  if (overview === null)
    return <Headline severity="critical">This node is not responding.</Headline>;
  return (
    <div role="status">
      <Headline severity="critical">
        {`Node ${overview.node} has not responded since ${clockTime(receivedMs)}.`}
      </Headline>
      <p>
        The data below is stale. Open the admin UI of another node
        {otherAddresses(overview)}, or run <code>mprpc doctor</code>.
      </p>
    </div>
  );
}

function otherAddresses({ nodes }: Overview): string {
  const hosts = nodes
    .filter(({ isSelf }) => !isSelf)
    .map(({ id, addresses }) => `node ${id} at ${addresses[0] ?? "an unknown address"}`);
  return hosts.length === 0 ? "" : ` (${hosts.join(", ")})`;
}
