import type { ComponentChildren } from "preact";
import type { Finding, Severity } from "../../../cluster/admin/apiTypes.js";
import { withDocsHint } from "../../../lib/findings.js";
import { WithCommands } from "../command.js";
import { Icon, severityNames } from "../icon.js";
import type { Live } from "../live.js";

export function Verdict({ live }: { readonly live: Live }) {
  const { overview, isLive } = live;
  if (!isLive) return null;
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

export function Banner({ severity, headline, children }: BannerProps) {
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
