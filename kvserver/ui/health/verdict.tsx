import type { ComponentChildren } from "preact";
import type { Finding, Overview, Severity } from "../../../cluster/admin/apiTypes.js";
import { withDocsHint } from "../../../lib/findings.js";
import { WithCommands } from "../command.js";
import { Icon, severityNames } from "../icon.js";

export function Verdict({ overview }: { readonly overview: Overview }) {
  const { isBrief, leader, verdict, sentence } = overview;
  if (isBrief && leader !== null)
    return (
      <Banner severity="notice" headline={`Node ${leader} is the leader.`}>
        <p>Health, load and usage require read permission for all keys.</p>
      </Banner>
    );
  return (
    <Banner severity={verdict === "notice" ? "ok" : verdict} headline={sentence}>
      <Findings overview={overview} headline={sentence} />
    </Banner>
  );
}

interface FindingsProps {
  readonly overview: Overview;
  readonly headline: string;
}

export function Findings({ overview: { findings, sentence, verdict }, headline }: FindingsProps) {
  if (findings.length === 0) return null;
  const isAlone = headline === sentence && findings.length === 1 && verdict !== "notice";
  return (
    <ul class="findings">
      {findings.map((finding, at) => (
        <FindingItem
          key={`${finding.id} ${finding.node}`}
          finding={finding}
          isHeadline={isAlone || (at === 0 && headline.startsWith(finding.what))}
        />
      ))}
    </ul>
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
  readonly isHeadline: boolean;
}

function FindingItem({
  finding: { id, severity, what, why, remedy },
  isHeadline,
}: FindingItemProps) {
  return (
    <li>
      {!isHeadline && (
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
