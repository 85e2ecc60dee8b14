/**
 * The token of a login link. It is kept in session storage, which ends with the tab and, unlike a cookie, is not shared
 * with the host's other ports. Open tabs of the same origin pass it to each other.
 */

import { useEffect, useState } from "preact/hooks";

/** What signs a node's tokens: the cluster's secret, or a key that the node generates at each start. */
export type Signer = "secret" | "node";

export type LoginProblem =
  | { readonly kind: "incomplete" | "expired" }
  /** A token has `ended` if the node accepted it earlier. */
  | { readonly kind: "rejected" | "ended"; readonly signer: Signer };

interface Tokens {
  /** The last token that the node has accepted. */
  readonly accepted: string | null;
  /** The token of a new link. It replaces `accepted` only once the node has accepted it. */
  readonly candidate: string | null;
}

export interface Login {
  /** The token that requests carry. */
  readonly token: string | null;
  /** Why the last token was dropped. */
  readonly problem: LoginProblem | null;
}

const tokenPattern = /^(\d+)\.[0-9a-f]{64}$/;
/** Behind a proxy, one origin may serve several nodes under different paths. */
const name = `tokens ${location.pathname}`;
/** A message is a token, or null to ask for one. */
const channel = trySiteData(() => new BroadcastChannel(name));
const listeners = new Set<(login: Login) => void>();
const dropped = new Set<string>();
let tokens = trySiteData(loadTokens) ?? { accepted: null, candidate: null };
let login: Login = { token: getToken(), problem: null };

export function getToken(): string | null {
  return tokens.candidate ?? tokens.accepted;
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

/**
 * Continues with the earlier login, with that of another tab, or as a visitor.
 * @param signer null if the node asks for a password instead, which needs no notice.
 */
export function dropToken(token: string, signer: Signer | null): void {
  if (token !== login.token) return;
  dropped.add(token);
  const accepted = token === tokens.accepted ? null : tokens.accepted;
  setLogin({ accepted, candidate: null }, signer && explainRejection(token, signer));
  announce();
}

function explainRejection(token: string, signer: Signer): LoginProblem {
  const [, expiresAtMs] = tokenPattern.exec(token) ?? [];
  if (Number(expiresAtMs) <= Date.now()) return { kind: "expired" };
  return { kind: token === tokens.accepted ? "ended" : "rejected", signer };
}

/** Call this when the node has admitted a request with the current token, or without one, as after a password. */
export function confirmLogin(): void {
  if (tokens.candidate !== null)
    setLogin({ accepted: tokens.candidate, candidate: null }, login.problem);
  else if (login.token === null) clearProblem();
}

function clearProblem(): void {
  if (login.problem !== null) setLogin(tokens, null);
}

function setLogin(next: Tokens, problem: LoginProblem | null): void {
  tokens = next;
  login = { token: getToken(), problem };
  trySiteData(() => sessionStorage.setItem(name, JSON.stringify(tokens)));
  for (const listener of listeners) listener(login);
}

function loadTokens(): Tokens | null {
  return JSON.parse(sessionStorage.getItem(name) ?? "null") as Tokens | null;
}

/** Returns null if the browser blocks site data. A login then lasts until the page is reloaded. */
function trySiteData<T>(access: () => T): T | null {
  try {
    return access();
  } catch {
    return null;
  }
}

/** Offers this tab's token to the others, or asks for theirs. */
function announce(): void {
  // oxlint-disable-next-line unicorn/require-post-message-target-origin -- A channel reaches only its own origin.
  channel?.postMessage(login.token);
}

/**
 * A login link ends in `#token=...`. Returns to the view in `previousUrl`, and keeps the token out of the history.
 * Returns false if the page's URL is no login link.
 */
function readLoginLink(previousUrl: string): boolean {
  const [, token] = /^#token=(.*)$/.exec(location.hash) ?? [];
  if (token === undefined) return false;
  history.replaceState(null, "", previousUrl);
  if (tokenPattern.test(token)) setLogin({ ...tokens, candidate: token }, null);
  else setLogin(tokens, { kind: "incomplete" });
  return true;
}

channel?.addEventListener("message", ({ data: token }: MessageEvent<string | null>) => {
  if (token === null) {
    if (login.token !== null) announce();
  } else if (login.token === null && !dropped.has(token))
    setLogin({ accepted: null, candidate: token }, null);
});
addEventListener("hashchange", ({ oldURL }) => {
  if (readLoginLink(oldURL)) announce();
  // The notice of a wrong link stays until a user who is still logged in moves on.
  else if (login.token !== null) clearProblem();
});
readLoginLink(location.pathname);
announce();
