/** Hooks for the admin API. All paths are relative, so the UI also works behind a proxy with a path prefix. */

import { useEffect, useState } from "preact/hooks";
import type { Overview } from "../../cluster/admin/apiTypes.js";

/** The event stream or a request is considered dead after this long without a message. */
const maxSilenceMs = 10_000;
const reconnectPauseMs = 2000;

/** A login link ends in `#token=...`. Unlike a cookie, session storage is not shared with the host's other ports. */
function acceptLoginLink(): void {
  const [, token] = /^#token=([\w.]+)$/.exec(location.hash) ?? [];
  if (token === undefined) return;
  sessionStorage.setItem("token", token);
  location.replace(location.pathname);
}

acceptLoginLink();
addEventListener("hashchange", acceptLoginLink);
let loginToken = sessionStorage.getItem("token");

export interface Live {
  /** Why the node rejects the stream, if it does. */
  readonly rejection?: string | null;
  readonly overview: Overview | null;
  /** Arrival time of the last overview, by the browser's clock. */
  readonly receivedMs: number;
  /** False while disconnected, in which case `overview` is stale. */
  readonly isLive: boolean;
}

/** Subscribes to the node's overview stream, and reconnects automatically. */
export function useLive(): Live {
  const [live, setLive] = useState<Live>({ overview: null, receivedMs: Date.now(), isLive: true });
  useEffect(() => {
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
    const connect = (): void => {
      source = new EventSource(loginToken ? `api/events?access_token=${loginToken}` : "api/events");
      scheduleReconnect(maxSilenceMs);
      source.addEventListener("message", ({ data }: MessageEvent<string>) => {
        scheduleReconnect(maxSilenceMs);
        setLive({ overview: JSON.parse(data) as Overview, receivedMs: Date.now(), isLive: true });
      });
      source.addEventListener("error", () => {
        scheduleReconnect(reconnectPauseMs);
        markStale();
        // An EventSource does not expose the error response, so make an ordinary request to learn why it failed.
        if (source.readyState === EventSource.CLOSED)
          void fetchResult("api/overview", AbortSignal.timeout(reconnectPauseMs)).then((result) =>
            setLive((last) => ({ ...last, rejection: result?.error ?? null })),
          );
      });
    };
    connect();
    return () => {
      clearTimeout(timer);
      source.close();
    };
  }, []);
  return live;
}

export interface PollResult<T> {
  readonly value: T | null;
  /** Error of the last request. If set, `value` is null or stale. */
  readonly error: string | null;
}

/** Polls `path`. The previous response is kept while a request is in flight. */
export function usePolled<T>(path: string, everyMs: number): PollResult<T> {
  const [result, setResult] = useState<PollResult<T>>({ value: null, error: null });
  useEffect(() => {
    const stopped = new AbortController();
    let timer = 0;
    const poll = async (): Promise<void> => {
      const next = await fetchResult<T>(path, stopped.signal);
      if (stopped.signal.aborted) return;
      setResult((last) => next ?? { ...last, error: "The node is not responding." });
      timer = setTimeout(() => void poll(), everyMs);
    };
    void poll();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs]);
  return result;
}

/** Returns null if the node did not respond. */
export async function fetchResult<T>(
  path: string,
  signal: AbortSignal,
): Promise<PollResult<T> | null> {
  try {
    const response = await fetch(path, {
      headers: loginToken ? { authorization: `Bearer ${loginToken}` } : {},
      signal: AbortSignal.any([signal, AbortSignal.timeout(maxSilenceMs)]),
    });
    // The node asks for a password, so an administrator exists. The token would take the password's place in the header.
    if (response.headers.has("www-authenticate")) {
      loginToken = null;
      sessionStorage.removeItem("token");
    }
    return response.ok
      ? { value: (await response.json()) as T, error: null }
      : { value: null, error: (await response.text()).trim() };
  } catch {
    return null;
  }
}
