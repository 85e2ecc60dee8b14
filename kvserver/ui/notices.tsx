/** What every tab says above its content: that its data may be stale, or that the login has ended. */

import type { Overview } from "../../cluster/admin/apiTypes.js";
import { Command } from "./command.js";
import { clockTime } from "./format.js";
import { Banner, Findings, Verdict } from "./health/verdict.js";
import type { Live } from "./live.js";
import { type LoginProblem, useLogin } from "./login.js";
import { OtherNodes } from "./otherNodes.js";
import { LoginAdvice } from "./problem.js";

const staleCauses = {
  noLeader: "has no leader, so its reads and writes fail",
  loading: "is loading its data",
  behind: "is behind the leader",
};

const passwordHint = "If the browser asks for a password, enter it.";

const loginCauses = {
  rejected: {
    secret: "It was created with a wrong secret, or for another cluster.",
    node: "This node has no secret, so a link works only on the node that issued it, and only until that node restarts.",
  },
  ended: {
    secret: "Rotating the cluster's secret ends every login.",
    node: "A restart ends every login on a node that has no secret.",
  },
};

interface StatusProps {
  readonly live: Live;
  readonly isHealthTab: boolean;
}

/** The one statement about the node and its cluster. Only the Health tab shows it while the node's data is current. */
export function Status({ live, isHealthTab }: StatusProps) {
  const { overview, isLive, isSlow, mayPrompt } = live;
  // A removed node exits, which is no further news.
  if (overview?.staleCause === "removed") return <Removed overview={overview} />;
  if (!isLive) return <Disconnected live={live} />;
  if (overview === null)
    return (
      <Banner severity="notice" headline="Connecting…">
        {mayPrompt && <p>{passwordHint}</p>}
      </Banner>
    );
  const { node, staleCause, sentence } = overview;
  if (isSlow)
    return (
      <Banner severity="warning" headline={`Node ${node} is slow to respond.`}>
        <p>The data below may be stale. {mayPrompt && passwordHint}</p>
        {isHealthTab && <Diagnosis overview={overview} headline="" />}
        <OtherNodes overview={overview} />
      </Banner>
    );
  if (staleCause === "connecting")
    return (
      <Banner severity="notice" headline={sentence}>
        {overview.nodes.some(({ isSelf, adminUrl }) => !isSelf && adminUrl !== null) && (
          <OtherNodes overview={overview} />
        )}
      </Banner>
    );
  if (staleCause === null) return isHealthTab ? <Verdict overview={overview} /> : null;
  const isOutage = overview.findings.some(({ id }) => id === "no-leader");
  const headline = isOutage ? sentence : `Node ${node} ${staleCauses[staleCause]}.`;
  return (
    <Banner severity={overview.verdict === "critical" ? "critical" : "warning"} headline={headline}>
      {isHealthTab ? (
        <Diagnosis overview={overview} headline={headline} />
      ) : (
        <p>
          The data below may be stale: a lock or a job may have a different holder by now, or none.
          See <a href="#">Health</a> for the cause.
        </p>
      )}
      <OtherNodes overview={overview} />
    </Banner>
  );
}

/** The problems that the last poll found. "Healthy" is left out, because the headline is more recent. */
function Diagnosis({
  overview,
  headline,
}: {
  readonly overview: Overview;
  readonly headline: string;
}) {
  const { isBrief, leader, verdict, sentence } = overview;
  if (verdict === "ok" || verdict === "notice" || (isBrief && leader !== null)) return null;
  return (
    <>
      {leader !== null && <p>{sentence}</p>}
      <Findings overview={overview} headline={headline} />
    </>
  );
}

function Removed({ overview }: { readonly overview: Overview }) {
  return (
    <Banner severity="warning" headline={overview.sentence}>
      <p>It shuts down, and its data is no longer updated.</p>
      <OtherNodes overview={overview} />
    </Banner>
  );
}

function Disconnected({ live: { overview, receivedMs } }: { readonly live: Live }) {
  if (overview === null)
    return <Banner severity="critical" headline="This node is not responding." />;
  const headline = `Node ${overview.node} has not responded since ${clockTime(receivedMs)}.`;
  return (
    <Banner severity="critical" headline={headline}>
      <p>The data below is stale.</p>
      <OtherNodes overview={overview} />
      {overview.isEmbedded && overview.nodes.length === 1 ? (
        <p>Check that the application is running, and read its log.</p>
      ) : (
        <p>
          To diagnose the cluster, run:
          <Command words={["doctor"]} />
        </p>
      )}
    </Banner>
  );
}

/** @param hasAdvice false on a tab that needs a login, and so gives the advice itself. */
export function LoginNotice({ hasAdvice }: { readonly hasAdvice: boolean }) {
  const { token, problem } = useLogin();
  if (problem === null) return null;
  const isLoggedIn = token !== null;
  const [headline, cause] = describeLoginProblem(problem, isLoggedIn);
  return (
    <div role="alert" class="card login">
      <p>
        <b>{headline}</b> {cause} {isLoggedIn && "You are still logged in."}
      </p>
      {hasAdvice && !isLoggedIn && <LoginAdvice />}
    </div>
  );
}

function describeLoginProblem(
  problem: LoginProblem,
  isLoggedIn: boolean,
): [headline: string, cause?: string] {
  const rejected = "The login link was rejected.";
  if (!("signer" in problem)) {
    if (problem.kind === "incomplete")
      return [rejected, "It is incomplete, or has extra characters."];
    return [isLoggedIn ? "The login link has expired." : "Your login has expired."];
  }
  const headline = problem.kind === "ended" ? "Your login has ended." : rejected;
  return [headline, loginCauses[problem.kind][problem.signer]];
}
