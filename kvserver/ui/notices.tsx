/** What every tab says above its content: that its data may be stale, or that the login has ended. */

import type { Overview } from "../../cluster/admin/apiTypes.js";
import { Command } from "./command.js";
import { clockTime } from "./format.js";
import { Banner } from "./health/verdict.js";
import type { Live } from "./live.js";
import { type LoginProblem, useLogin } from "./login.js";
import { OtherNodes } from "./otherNodes.js";
import { LoginAdvice } from "./problem.js";

const staleCauses = {
  noLeader: "has no leader",
  loading: "is loading its data",
  behind: "is behind the leader",
};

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

export function describeStaleCause({ node, staleCause }: Overview): string {
  return `Node ${node} ${staleCauses[staleCause!]}`;
}

export function Disconnected({ live }: { readonly live: Live }) {
  const { overview, receivedMs, isWaiting } = live;
  if (isWaiting)
    return (
      <Banner severity="notice" headline="Waiting for the node.">
        <p>
          If the browser asks for a password, enter it. {overview && "The data below is stale."}
        </p>
        {overview && <OtherNodes overview={overview} />}
      </Banner>
    );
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

export function Lagging({ overview }: { readonly overview: Overview }) {
  return (
    <Banner
      severity="warning"
      headline={`${describeStaleCause(overview)}. The data below may be stale.`}
    >
      <p>
        A lock or a job may have a different holder by now, or none. See <a href="#">Health</a> for
        the cause.
      </p>
      <OtherNodes overview={overview} />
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
