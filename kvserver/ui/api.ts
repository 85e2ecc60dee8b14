/** Requests to the admin API. All paths are relative, so the UI also works behind a proxy with a path prefix. */

import { createContext } from "preact";
import { useContext, useEffect, useState } from "preact/hooks";
import { dropToken, getToken, useLogin } from "./login.js";

/** A request is considered dead after this long without a response. */
const maxSilenceMs = 10_000;

export interface PollResult<T> {
  readonly value: T | null;
  /** Error of the last request. If set, `value` is null or stale. */
  readonly error: string | null;
}

export interface FetchResult<T> extends PollResult<T> {
  /** True if the node is silent, busy or failing, as opposed to having denied the request or lacking the data. */
  readonly isTemporary?: boolean;
  readonly needsPassword?: boolean;
}

export const noResponse = { value: null, error: "The node is not responding.", isTemporary: true };

/** See `Live.isLive`. Every poll starts over when it changes, so that no card stays stale after the node has returned. */
export const IsLiveContext = createContext(true);

/** Polls `path`. The previous response is kept while a request is in flight, and after a temporary failure. */
export function usePolled<T>(path: string, everyMs: number): PollResult<T> {
  const isLive = useContext(IsLiveContext);
  const [result, setResult] = useState<PollResult<T> & { wasLive: boolean }>({
    value: null,
    error: null,
    wasLive: isLive,
  });
  const { token } = useLogin();
  useEffect(() => {
    const stopped = new AbortController();
    let timer = 0;
    const poll = async (): Promise<void> => {
      const { value, error, isTemporary } = await fetchResult<T>(path, stopped.signal);
      if (stopped.signal.aborted) return;
      setResult((last) => ({ value: isTemporary ? last.value : value, error, wasLive: isLive }));
      timer = setTimeout(() => void poll(), everyMs);
    };
    void poll();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs, token, isLive]);
  // A failure during an outage says nothing about the node once it has returned.
  return { value: result.value, error: isLive && !result.wasLive ? null : result.error };
}

export async function fetchResult<T>(
  path: string,
  signal: AbortSignal,
  timeoutMs = maxSilenceMs,
): Promise<FetchResult<T>> {
  const token = getToken();
  try {
    const response = await fetch(path, {
      // Otherwise the browser makes the tabs wait for each other's requests to one URL.
      cache: "no-store",
      headers: token ? { authorization: `Bearer ${token}` } : {},
      signal: AbortSignal.any([signal, AbortSignal.timeout(timeoutMs)]),
    });
    if (response.ok) return { value: (await response.json()) as T, error: null };
    if (isBackendDown(response)) return noResponse;
    const { status, statusText, headers } = response;
    const reason = isPage(response) ? "" : (await response.text()).trim();
    const error =
      reason || `The request failed with HTTP status ${`${status} ${statusText}`.trim()}.`;
    const needsPassword = headers.has("www-authenticate");
    // An administrator exists by now. The token would take the password's place in the header.
    if (token !== null && needsPassword) dropToken(token, null);
    else if (token !== null && [401, 403].includes(status) && asksForLink(error)) {
      // Only a node with a secret fails the authentication. One without it treats the sender as a visitor.
      dropToken(token, status === 401 ? "secret" : "node");
      return await fetchResult(path, signal, timeoutMs);
    }
    return { value: null, error, isTemporary: status === 429 || status >= 500, needsPassword };
  } catch {
    return noResponse;
  }
}

/** Uses a health check, for which the node never asks for a password. */
export function isResponding(signal: AbortSignal): Promise<boolean> {
  const options = { signal: AbortSignal.any([signal, AbortSignal.timeout(maxSilenceMs)]) };
  return fetch("livez", options).then(
    (response) => !isBackendDown(response),
    () => false,
  );
}

/** Whether a proxy has responded in place of a node that is down. */
function isBackendDown(response: Response): boolean {
  const { status } = response;
  return status === 502 || status === 504 || (status === 503 && isPage(response));
}

function isPage({ headers }: Response): boolean {
  return headers.get("content-type")?.startsWith("text/html") === true;
}

export function asksForLink(error: string): boolean {
  return error.endsWith('"npx mprpc-raft admin link" prints');
}
