/** Hooks for the admin API. All paths are relative, so the UI also works behind a proxy with a path prefix. */

import { createContext } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../../cluster/admin/apiTypes.js";
import { clearProblem, dropToken, getToken, useLogin } from "./login.js";

/** The event stream or a request is considered dead after this long without a message. */
const maxSilenceMs = 10_000;
const reconnectPauseMs = 2000;

export interface Live {
  /** Why the node rejects the stream, if it does. */
  readonly rejection?: string | null;
  readonly overview: Overview | null;
  /** Arrival time of the last overview, by the browser's clock. */
  readonly receivedMs: number;
  /** False while disconnected, in which case `overview` is stale. */
  readonly isLive: boolean;
}

export const LiveContext = createContext<Live>({ overview: null, receivedMs: 0, isLive: true });

/** Subscribes to the node's overview stream, and reconnects automatically. */
export function useLive(): Live {
  const [live, setLive] = useState<Live>({ overview: null, receivedMs: Date.now(), isLive: true });
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    let source: EventSource;
    let timer = 0;
    const scheduleReconnect = (ms: number): void => {
      clearTimeout(timer);
      timer = setTimeout(() => {
        source.close();
        markStale();
        connect();
      }, ms);
    };
    const markStale = (): void => setLive((last) => ({ ...last, isLive: false }));
    // An EventSource does not expose the error response, so make an ordinary request to learn why it failed.
    const explainFailure = async (): Promise<void> => {
      const signal = AbortSignal.any([stopped.signal, AbortSignal.timeout(reconnectPauseMs)]);
      const result = await fetchResult("api/overview", signal);
      // The end of a login is no failure of the node. The stream starts again without the token.
      if (stopped.signal.aborted || getToken() !== token) return;
      setLive((last) => ({ ...last, isLive: false, rejection: result?.error ?? null }));
      scheduleReconnect(reconnectPauseMs);
    };
    const connect = (): void => {
      source = new EventSource(token ? `api/events?access_token=${token}` : "api/events");
      scheduleReconnect(maxSilenceMs);
      source.addEventListener("message", ({ data }: MessageEvent<string>) => {
        scheduleReconnect(maxSilenceMs);
        const overview = JSON.parse(data) as Overview;
        setLive({ overview, receivedMs: Date.now(), isLive: true });
        if (token !== null && overview.needsLogin) dropToken(token);
        if (token === null && overview.needsLogin === false) clearProblem();
      });
      source.addEventListener("error", () => {
        clearTimeout(timer);
        source.close();
        void explainFailure();
      });
    };
    connect();
    return () => {
      clearTimeout(timer);
      source.close();
      stopped.abort();
    };
  }, [token]);
  return live;
}

export interface PollResult<T> {
  readonly value: T | null;
  /** Error of the last request. If set, `value` is null or stale. */
  readonly error: string | null;
}

interface FetchResult<T> extends PollResult<T> {
  /** True if the node is busy or failing, as opposed to having denied the request or lacking the data. */
  readonly isTemporary?: boolean;
}

const noResponse = { value: null, error: "The node is not responding.", isTemporary: true };

/** Polls `path`. The previous response is kept while a request is in flight, and after a temporary failure. */
export function usePolled<T>(path: string, everyMs: number): PollResult<T> {
  const [result, setResult] = useState<PollResult<T>>({ value: null, error: null });
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    let timer = 0;
    const poll = async (): Promise<void> => {
      const next = await fetchResult<T>(path, stopped.signal);
      if (stopped.signal.aborted) return;
      const { value, error, isTemporary } = next ?? noResponse;
      setResult((last) => ({ value: isTemporary ? last.value : value, error }));
      timer = setTimeout(() => void poll(), everyMs);
    };
    void poll();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs, token]);
  return result;
}

/** Returns null if the node did not respond. */
export async function fetchResult<T>(
  path: string,
  signal: AbortSignal,
): Promise<FetchResult<T> | null> {
  const token = getToken();
  try {
    const response = await fetch(path, {
      headers: token ? { authorization: `Bearer ${token}` } : {},
      signal: AbortSignal.any([signal, AbortSignal.timeout(maxSilenceMs)]),
    });
    if (response.ok) return { value: (await response.json()) as T, error: null };
    const { status, statusText, headers } = response;
    // A proxy responds in place of a node that is down.
    const isPage = headers.get("content-type")?.startsWith("text/html");
    if (status === 502 || status === 504 || (status === 503 && isPage)) return null;
    const reason = isPage ? "" : (await response.text()).trim();
    const error =
      reason || `The request failed with HTTP status ${`${status} ${statusText}`.trim()}.`;
    // The node asks for a password, so an administrator exists. The token would take the password's place in the header.
    if (token !== null && headers.has("www-authenticate")) dropToken(token, { isSilent: true });
    else if (token !== null && [401, 403].includes(status) && asksForLink(error)) dropToken(token);
    return { value: null, error, isTemporary: status === 429 || status >= 500 };
  } catch {
    return null;
  }
}

export function asksForLink(error: string): boolean {
  return error.endsWith('"npx mprpc-raft admin link" prints');
}
