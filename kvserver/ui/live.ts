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
/** A node that is alive is probably waiting for a password if it has not responded after this long. */
const promptSuspectedMs = 2000;
const maxPromptMs = 5 * 60_000;

export interface Live {
  /** Why the node does not serve this user, if it doesn't. */
  readonly rejection: string | null;
  readonly overview: Overview | null;
  /** Arrival time of the last overview, by the browser's clock. */
  readonly receivedMs: number;
  /** False while disconnected, in which case `overview` is stale. */
  readonly isLive: boolean;
  /** True while the node passes its health check, but a request is pending, as during a password prompt. */
  readonly isWaiting: boolean;
}

type Update = (change: Partial<Live>) => void;

const connecting: Live = {
  rejection: null,
  overview: null,
  receivedMs: 0,
  isLive: true,
  isWaiting: false,
};

export const LiveContext = createContext(connecting);

/** Polls the overview, also while the node is not responding. */
export function useLive(): Live {
  const [live, setLive] = useState(connecting);
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    void follow(token, stopped.signal, (change) => {
      // The end of a login is no failure of the node. Polling starts again without the token.
      if (!stopped.signal.aborted && getToken() === token)
        setLive((last) => ({ ...last, isWaiting: false, ...change }));
    });
    return () => stopped.abort();
  }, [token]);
  return live;
}

async function follow(token: string | null, signal: AbortSignal, update: Update): Promise<void> {
  while (!signal.aborted) {
    const {
      value: overview,
      error,
      isTemporary,
      needsPassword,
    } = await fetchOverview(signal, update);
    if (signal.aborted || getToken() !== token) return;
    // The user has canceled the prompt, which another request would bring back.
    if (needsPassword)
      return update({ isLive: false, rejection: `Reload the page to log in: ${error}.` });
    if (overview === null) update({ isLive: false, rejection: isTemporary ? null : error });
    else {
      update({ overview, receivedMs: Date.now(), isLive: true, rejection: null });
      if (overview.isAdmitted) confirmLogin();
      else if (token !== null && overview.needsLink) dropToken(token, "node");
    }
    await sleep(pollMs);
  }
}

/** A request stays pending while the browser asks for a password. Health checks tell this from a node that is silent. */
async function fetchOverview(signal: AbortSignal, update: Update): Promise<FetchResult<Overview>> {
  const finished = new AbortController();
  const pending = AbortSignal.any([signal, finished.signal]);
  const waitForSilence = async (): Promise<FetchResult<Overview>> => {
    await sleep(promptSuspectedMs);
    while (!pending.aborted && (await isResponding(pending))) {
      if (!pending.aborted) update({ isLive: false, isWaiting: true });
      await sleep(promptSuspectedMs);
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
