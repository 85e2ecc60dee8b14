/**
 * The token of a login link. It is kept in session storage, which ends with the tab and, unlike a cookie, is not shared
 * with the host's other ports. Open tabs of the same origin pass it to each other.
 */

import { useEffect, useState } from "preact/hooks";

export interface Login {
  readonly token: string | null;
  /** Why the last token was dropped. */
  readonly problem: "expired" | "rejected" | null;
}

/** Behind a proxy, one origin may serve several nodes under different paths. */
const name = `login ${location.pathname}`;
/** A message is a token, or null to ask for one. */
const channel = new BroadcastChannel(name);
const listeners = new Set<(login: Login) => void>();
const dropped = new Set<string>();
let login: Login = { token: sessionStorage.getItem(name), problem: null };

export function getToken(): string | null {
  return login.token;
}

export function useLogin(): Login {
  const [current, setCurrent] = useState(login);
  useEffect(() => {
    listeners.add(setCurrent);
    setCurrent(login);
    return () => void listeners.delete(setCurrent);
  }, []);
  return current;
}

/** Continues as a visitor, unless another tab has a different token. */
export function dropToken(token: string, { isSilent = false } = {}): void {
  if (token !== login.token) return;
  dropped.add(token);
  const [, expiresAtMs] = /^(\d+)\.[0-9a-f]{64}$/.exec(token) ?? [];
  const problem = Number(expiresAtMs) <= Date.now() ? "expired" : "rejected";
  setLogin({ token: null, problem: isSilent ? null : problem });
  announce();
}

/** Call this if the user has access without a token, for example after entering a password. */
export function clearProblem(): void {
  if (login.problem !== null) setLogin({ token: null, problem: null });
}

function setLogin(next: Login): void {
  login = next;
  if (next.token === null) sessionStorage.removeItem(name);
  else sessionStorage.setItem(name, next.token);
  for (const listener of listeners) listener(next);
}

/** Offers this tab's token to the others, or asks for theirs. */
function announce(): void {
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- A channel reaches only its own origin.
  channel.postMessage(login.token);
}

/** A login link ends in `#token=...`. Returns to the view in `previousUrl`, and keeps the token out of the history. */
function acceptLoginLink(previousUrl: string): void {
  const [, token] = /^#token=(.*)$/.exec(location.hash) ?? [];
  if (token === undefined) return;
  history.replaceState(null, "", previousUrl);
  if (/^[\w.]+$/.test(token)) setLogin({ token, problem: null });
  else if (login.token === null) setLogin({ token: null, problem: "rejected" });
}

channel.addEventListener("message", ({ data: token }: MessageEvent<string | null>) => {
  if (token === null) {
    if (login.token !== null) announce();
  } else if (login.token === null && !dropped.has(token)) setLogin({ token, problem: null });
});
addEventListener("hashchange", ({ oldURL }) => {
  const before = login;
  acceptLoginLink(oldURL);
  if (login !== before) announce();
});
acceptLoginLink(location.pathname);
announce();
