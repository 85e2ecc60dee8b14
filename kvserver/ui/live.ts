/**
 * The node's overview, which also tells every tab whether the node is responding. It is polled, because a browser has only
 * six connections to a node for all its tabs, and a stream would occupy one.
 */

import { createContext } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../../cluster/admin/apiTypes.js";
import { type FetchResult, fetchResult, isResponding, noResponse } from "./api.js";
import { confirmLogin, dropToken, getToken, useLogin } from "./login.js";

const pollMs = 1000;
/** A response is late after these two waits. The node itself may take a second, while it polls a silent peer. */
const [lateMs, graceMs] = [1500, 300];
const healthCheckMs = 2000;
const maxPromptMs = 5 * 60_000;

export interface Live {
  /** Why the node does not serve this user, if it doesn't. */
  readonly rejection: string | null;
  readonly overview: Overview | null;
  /** Arrival time of the last overview, by the browser's clock. */
  readonly receivedMs: number;
  /** False while disconnected, in which case `overview` is stale. */
  readonly isLive: boolean;
  /** True from a late response, as during a password prompt, until one arrives in time, so that a slow node's notice is steady. */
  readonly isSlow: boolean;
  /** True while the overview is late although health checks are not, as when the browser is asking for a password. */
  readonly mayPrompt: boolean;
}

type Update = (change: Partial<Live>) => void;

const connecting: Live = {
  rejection: null,
  overview: null,
  receivedMs: 0,
  isLive: true,
  isSlow: false,
  mayPrompt: false,
};

export const LiveContext = createContext(connecting);

/** False if the overview says nothing about the health of the cluster or of its nodes. */
export function knowsCluster({ staleCause }: Overview): boolean {
  return staleCause !== "connecting" && staleCause !== "removed";
}

/** Polls the overview, also while the node is not responding. */
export function useLive(): Live {
  const [live, setLive] = useState(connecting);
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    void follow(token, stopped.signal, (change) => {
      // The end of a login is no failure of the node. Polling starts again without the token.
      if (!stopped.signal.aborted && getToken() === token)
        setLive((last) => ({ ...last, ...change }));
    });
    return () => stopped.abort();
  }, [token]);
  return live;
}

async function follow(token: string | null, signal: AbortSignal, update: Update): Promise<void> {
  const adminUrls = new Map<string, string>();
  while (!signal.aborted) {
    let isSlow = false;
    const result = await fetchOverview(signal, (change) => {
      isSlow = true;
      update({ ...change, isSlow });
    });
    const { value: overview, error, isTemporary, needsPassword } = result;
    if (signal.aborted || getToken() !== token) return;
    // The user has canceled the prompt, which another request would bring back.
    if (needsPassword)
      return update({ isLive: false, rejection: `Reload the page to log in: ${error}.` });
    if (overview === null) update({ isLive: false, rejection: isTemporary ? null : error });
    else {
      restoreAdminUrls(overview, adminUrls);
      const state = { isLive: true, isSlow, mayPrompt: false, rejection: null };
      update({ ...state, overview, receivedMs: Date.now() });
      if (overview.isAdmitted) confirmLogin();
      else if (token !== null && overview.needsLink) dropToken(token, "node");
    }
    await sleep(pollMs);
  }
}

/** A node that has restarted knows a peer's URL only once it has reached that peer, so the page remembers them. */
function restoreAdminUrls({ clusterId, nodes }: Overview, known: Map<string, string>): void {
  for (const node of nodes) {
    const key = `${clusterId} ${node.id}`;
    const hasResponded = node.version !== "";
    if (!hasResponded) node.adminUrl ??= known.get(key) || null;
    known.set(key, node.adminUrl ?? "");
  }
}

/**
 * A request stays pending while the browser asks for a password. Health checks tell this from a node that is silent.
 * @param onLate called while the response is late, with what else is known.
 */
async function fetchOverview(signal: AbortSignal, onLate: Update): Promise<FetchResult<Overview>> {
  const finished = new AbortController();
  const pending = AbortSignal.any([signal, finished.signal]);
  const waitForSilence = async (): Promise<FetchResult<Overview>> => {
    await sleep(lateMs);
    while (!pending.aborted) {
      const check = isResponding(pending);
      // This also waits if the page was suspended, in which case the node has had no time to respond.
      const [isPrompt] = await Promise.all([Promise.race([check, sleep(graceMs)]), sleep(graceMs)]);
      if (!pending.aborted) onLate({ mayPrompt: isPrompt === true });
      if (!(await check)) break;
      if (!pending.aborted) onLate({ isLive: true });
      await sleep(healthCheckMs);
    }
    return noResponse;
  };
  const response = fetchResult<Overview>("api/overview", pending, maxPromptMs);
  const result = await Promise.race([response, waitForSilence()]);
  finished.abort();
  return result;
}

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}
