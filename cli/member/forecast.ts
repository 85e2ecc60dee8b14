/** How many failures a cluster survives, now and after a change. */
import type { Members } from "../../clerk/calls/members.js";
import type { Clerk } from "../../clerk/clerk.js";
import { getQuorum, Reachability, type FaultTolerance } from "../../kvserver/admin/reachability.js";

export interface ClusterState {
  readonly list: Members;
  readonly reachability: Reachability;
}

export interface Change {
  /** The learner that becomes a voter, or "new" for a new node, which is assumed to reach all others. */
  readonly adds?: number | "new";
  /** The id of a member that leaves. */
  readonly removes?: number;
}

/** @param known the members, if the caller has just listed them. */
export async function fetchClusterState(
  clerk: Clerk,
  options: { readonly timeoutMs?: number },
  known?: Members,
): Promise<ClusterState> {
  const list = known ?? (await clerk.members.list(options));
  const reachability = new Reachability(await clerk.status({ ...options, probe: true }));
  if (list.leader !== undefined) return { list, reachability };
  // No leader has listed the members. It may be a C++ node, or out of this client's reach.
  const leader = reachability.nodes.find(({ cppRole }) => cppRole === "leader")?.id;
  const members = list.members.map((each) => ({
    ...each,
    answers: reachability.isRunning(each.id),
  }));
  return { list: { ...list, leader, members }, reachability };
}

function getVoters({ members }: Members): number[] {
  return members.filter(({ role }) => role === "voter").map(({ id }) => id);
}

function getFaultTolerance(state: ClusterState, { adds, removes }: Change = {}): FaultTolerance {
  const { list, reachability } = state;
  const isSilent = (id: number): boolean =>
    list.members.some((member) => member.id === id && member.answers === false);
  // A learner is promoted only once it has caught up, so one that is down now counts as a new node.
  const promoted = list.members
    .filter(({ id, role }) => id === adds && role === "learner" && !isSilent(id))
    .map(({ id }) => id);
  const voters = [...getVoters(list), ...promoted].filter((id) => id !== removes);
  const newVoterCount = adds === undefined ? 0 : 1 - promoted.length;
  const { min, max } = reachability.getFaultTolerance(voters, newVoterCount);
  // The member list names the silent nodes even to a client that may not see the links.
  const spare = newVoterCount - getQuorum(voters.length + newVoterCount);
  const limit = spare + voters.filter((id) => !isSilent(id)).length;
  return { min: Math.min(min, limit), max: Math.min(max, limit) };
}

/** Such as "2 of 3 voters answer: the cluster survives no further failure." */
export function summaryOf(state: ClusterState): string {
  const voters = state.list.members.filter(({ role }) => role === "voter");
  const up = voters.filter(({ answers }) => answers === true).map(({ id }) => id);
  const isPartitioned = state.reachability.brokenLinks.some(
    ({ from, to }) => up.includes(from) && up.includes(to),
  );
  const but = isPartitioned ? ', but some do not reach each other (see "mprpc doctor")' : "";
  const outlook = describe(getFaultTolerance(state), up.length < voters.length);
  return `${up.length} of ${voters.length} voters answer${but}: the cluster ${outlook}.`;
}

/** What a change does, as a sentence, and whether the cluster may survive fewer failures afterwards. */
export function forecast(state: ClusterState, change: Change): { text: string; isWorse: boolean } {
  const now = getFaultTolerance(state);
  const then = getFaultTolerance(state, change);
  const isExact = now.max >= 0 && then.max >= 0 && then.min === then.max;
  return {
    text: `The cluster ${describe(now)} now, and ${isExact ? then.max || "none" : describe(then)} afterwards.`,
    isWorse: then.max < now.max || then.min < now.min,
  };
}

function describe({ min, max }: FaultTolerance, isFurther = false): string {
  if (max < 0) return "has no connected quorum";
  const further = isFurther ? "further " : "";
  if (max === 0) return `survives no ${further}failure`;
  return `survives ${min < max ? "at most " : ""}${max} ${further}${max === 1 ? "failure" : "failures"}`;
}
