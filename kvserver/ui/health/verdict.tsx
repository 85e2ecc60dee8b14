import type { ComponentChildren } from "preact";
import type { Finding, Overview, Severity } from "../../../cluster/admin/apiTypes.js";
import { withDocsHint } from "../../../lib/findings.js";
import type { Live } from "../api.js";
import { clockTime } from "../format.js";
import { Icon, severityNames } from "../icon.js";

export function Verdict({ live }: { readonly live: Live }) {
  const { overview, isLive } = live;
  if (!isLive) return <Disconnected live={live} />;
  if (overview === null) return <Banner severity="notice" headline="Connecting…" />;
  const { isBrief, leader, verdict, sentence, findings } = overview;
  if (isBrief && leader !== null)
    return (
      <Banner severity="notice" headline={`Node ${leader} is the leader.`}>
        <p>Health, load and usage require read permission for all keys.</p>
      </Banner>
    );
  return (
    <Banner severity={verdict === "notice" ? "ok" : verdict} headline={sentence}>
      {findings.length > 0 && (
        <ul class="findings">
          {findings.map((finding) => (
            <FindingItem
              key={`${finding.id} ${finding.node}`}
              finding={finding}
              isAlone={findings.length === 1 && verdict !== "notice"}
            />
          ))}
        </ul>
      )}
    </Banner>
  );
}

interface BannerProps {
  readonly severity: Severity;
  readonly headline: string;
  readonly children?: ComponentChildren;
}

function Banner({ severity, headline, children }: BannerProps) {
  return (
    <div role="status" class={`verdict ${severity}`}>
      <h1>
        <Icon name={severity} />
        <span>{headline}</span>
      </h1>
      {children}
    </div>
  );
}

interface FindingItemProps {
  readonly finding: Finding;
  /** True if the headline names this finding and no other, so that its title can be omitted. */
  readonly isAlone: boolean;
}

function FindingItem({ finding: { id, severity, what, why, remedy }, isAlone }: FindingItemProps) {
  return (
    <li>
      {!isAlone && (
        <h2>
          <span class={`badge ${severity}`}>{severityNames[severity]}</span> {what}
        </h2>
      )}
      <p>{why}.</p>
      <p>
        <b>What to do:</b> <WithCommands text={`${withDocsHint(remedy, id)}.`} />
      </p>
    </li>
  );
}

/** Renders quoted commands as code. Quoted text that starts with a capital letter is a title, not a command. */
export function WithCommands({ text }: { readonly text: string }) {
  const parts = text.split(/"([a-z][^"]*)"/);
  return <>{parts.map((part, at) => (at % 2 === 0 ? part : <code>{part}</code>))}</>;
}

/** Shown while disconnected. Lists the other nodes, because the node serving the UI may be the one that failed. */
function Disconnected({ live: { overview, receivedMs } }: { readonly live: Live }) {
  if (overview === null)
    return <Banner severity="critical" headline="This node is not responding." />;
  const headline = `Node ${overview.node} has not responded since ${clockTime(receivedMs)}.`;
  return (
    <Banner severity="critical" headline={headline}>
      <p>
        The data below is stale. Open the admin UI of another node
        {listOtherHosts(overview)}, or run <code>npx mprpc-raft doctor</code>.
      </p>
    </Banner>
  );
}

/** Omits the ports, which are not those of the admin UI. */
function listOtherHosts({ nodes }: Overview): string {
  const hosts = nodes
    .filter(({ isSelf }) => !isSelf)
    .map(
      ({ id, addresses }) =>
        `node ${id} on ${addresses[0]?.replace(/:\d+$/, "") ?? "an unknown host"}`,
    );
  return hosts.length === 0 ? "" : ` (${hosts.join(", ")})`;
}
