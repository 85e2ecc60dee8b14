/** The node's stream of overviews, which also tells every tab whether the node is responding. */

import { createContext } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../../cluster/admin/apiTypes.js";
import { type FetchResult, fetchResult, isResponding, maxSilenceMs, noResponse } from "./api.js";
import { clearProblem, dropToken, getToken, useLogin } from "./login.js";

const [minReconnectPauseMs, maxReconnectPauseMs] = [100, 2000];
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

/** Subscribes to the stream, and reconnects automatically. */
export function useLive(): Live {
  const [live, setLive] = useState(connecting);
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    void follow(token, stopped.signal, (change) => {
      // The end of a login is no failure of the node. The stream starts again without the token.
      if (!stopped.signal.aborted && getToken() === token)
        setLive((last) => ({ ...last, isWaiting: false, ...change }));
    });
    return () => stopped.abort();
  }, [token]);
  return live;
}

async function follow(token: string | null, signal: AbortSignal, update: Update): Promise<void> {
  while (!signal.aborted) {
    const { error, isTemporary, needsPassword } = await checkAccess(signal, update);
    if (signal.aborted) return;
    // The user has canceled the prompt, which another request would bring back.
    if (needsPassword)
      return update({ isLive: false, rejection: `Reload the page to log in: ${error}.` });
    const hasWorked = error === null && (await readStream(token, signal, update));
    if (!hasWorked) update({ isLive: false, rejection: isTemporary ? null : error });
    const pauseMs = hasWorked ? minReconnectPauseMs : maxReconnectPauseMs;
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
  }
}

/**
 * An EventSource does not expose an error response, so an ordinary request precedes it. That request stays pending while
 * the browser asks for a password, so a health check first tells this from a node that is silent.
 */
async function checkAccess(signal: AbortSignal, update: Update): Promise<FetchResult<unknown>> {
  if (!(await isResponding(signal))) return noResponse;
  const timer = setTimeout(() => update({ isLive: false, isWaiting: true }), promptSuspectedMs);
  const result = await fetchResult("api/overview", signal, maxPromptMs);
  clearTimeout(timer);
  return result;
}

/** Resolves when the stream ends: to true if it worked until the node closed it, as it does when a login ends. */
function readStream(token: string | null, signal: AbortSignal, update: Update): Promise<boolean> {
  return new Promise((resolve) => {
    const source = new EventSource(token ? `api/events?access_token=${token}` : "api/events");
    let hasWorked = false;
    let timer = setTimeout(giveUp, maxSilenceMs);
    function end(isClosedByNode: boolean): void {
      clearTimeout(timer);
      source.close();
      signal.removeEventListener("abort", giveUp);
      resolve(isClosedByNode);
    }
    function giveUp(): void {
      end(false);
    }
    signal.addEventListener("abort", giveUp);
    source.addEventListener("error", () => end(hasWorked));
    source.addEventListener("message", ({ data }: MessageEvent<string>) => {
      hasWorked = true;
      clearTimeout(timer);
      timer = setTimeout(giveUp, maxSilenceMs);
      const overview = JSON.parse(data) as Overview;
      update({ overview, receivedMs: Date.now(), isLive: true, rejection: null });
      if (token !== null && overview.needsLink) dropToken(token);
      if (token === null && overview.isAdmitted) clearProblem();
    });
  });
}
