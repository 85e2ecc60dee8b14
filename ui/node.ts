/** What the page asks its node for. All paths are relative, so the page also works behind a proxy that adds a path. */
import { useEffect, useState } from "preact/hooks";
import type { ApiError, Overview } from "../kvserver/admin/api/types.js";

/** The node sends an overview more often than this, unless something between it and the browser is broken. */
const maxSilenceMs = 10_000;
const reconnectPauseMs = 2000;

export interface Live {
  readonly overview: Overview | null;
  /** When the last overview arrived, by the clock of the browser. */
  readonly heardMs: number;
  /** False while the node is silent: then the overview is an old one. */
  readonly isLive: boolean;
}

/** The overview as the node streams it. */
export function useLive(): Live {
  const [live, setLive] = useState<Live>({ overview: null, heardMs: Date.now(), isLive: true });
  useEffect(() => {
    let source: EventSource;
    let timer = 0;
    const reconnectIn = (ms: number): void => {
      clearTimeout(timer);
      timer = setTimeout(() => {
        source.close();
        lose();
        connect();
      }, ms);
    };
    const lose = (): void => setLive((last) => ({ ...last, isLive: false }));
    const connect = (): void => {
      source = new EventSource("api/events");
      reconnectIn(maxSilenceMs);
      source.addEventListener("message", ({ data }: MessageEvent<string>) => {
        reconnectIn(maxSilenceMs);
        setLive({ overview: JSON.parse(data) as Overview, heardMs: Date.now(), isLive: true });
      });
      source.addEventListener("error", () => {
        reconnectIn(reconnectPauseMs);
        lose();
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

export interface Answer<T> {
  readonly value: T | null;
  /** Why there is no value, or why it is an old one. */
  readonly error: string | null;
}

/** Asks for `path` again and again. While an answer is under way, the last one stays. */
export function usePolled<T>(path: string | null, everyMs: number): Answer<T> {
  const [answer, setAnswer] = useState<Answer<T>>({ value: null, error: null });
  useEffect(() => {
    if (path === null) return setAnswer({ value: null, error: null });
    const stopped = new AbortController();
    let timer = 0;
    const ask = async (): Promise<void> => {
      const next = await fetchAnswer<T>(path, stopped.signal);
      if (stopped.signal.aborted) return;
      setAnswer((last) => next ?? { ...last, error: "The node does not answer." });
      timer = setTimeout(() => void ask(), everyMs);
    };
    void ask();
    return () => {
      stopped.abort();
      clearTimeout(timer);
    };
  }, [path, everyMs]);
  return answer;
}

/** Null when the node did not answer. */
async function fetchAnswer<T>(path: string, signal: AbortSignal): Promise<Answer<T> | null> {
  try {
    const response = await fetch(path, { signal });
    const body = (await response.json()) as T | ApiError;
    return response.ok
      ? { value: body as T, error: null }
      : { value: null, error: (body as ApiError).error };
  } catch {
    return null;
  }
}
