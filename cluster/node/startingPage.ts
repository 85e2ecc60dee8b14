/** What the HTTP ports serve during a slow step of the node's start. */

import { createHash } from "node:crypto";
import { HttpBody, HttpError, type HttpPage } from "../../rpc/grpc/index.js";

const pollMs = 1000;
const maxSilenceMs = 5000;

/** The port is closed between two steps, where a `Refresh` header would leave the browser on its error page. */
const script = `
async function poll() {
  const state = document.querySelector("[role=status]");
  try {
    const response = await fetch(location.pathname, { signal: AbortSignal.timeout(${maxSilenceMs}) });
    if (response.status < 500) return location.reload();
    const isFromNode = response.headers.get("content-type")?.startsWith("text/plain");
    state.textContent = isFromNode ? await response.text() : "the node is not responding";
  } catch {
    state.textContent = "the node is not responding";
  }
  setTimeout(poll, ${pollMs});
}
poll();
`;
const scriptHash = createHash("sha256").update(script).digest("base64");
const headers = {
  "Cache-Control": "no-store",
  "Content-Security-Policy":
    `default-src 'none'; script-src 'sha256-${scriptHash}'; connect-src 'self'; img-src data:; ` +
    "frame-ancestors 'none'; base-uri 'none'; form-action 'none'",
};
const html = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Starting · mprpc-raft</title>
<link rel="icon" href="data:,">
<h1>The node is starting</h1>
<p>Status: <span role="status"></span></p>
<p>This page reloads when the node has started. If it takes long, read the node's log.</p>
<script>${script}</script>
</html>
`;

/** Responds to all paths. A browser gets a page that waits for the node, and other clients get `text` with status 503. */
export function createStartingPage(text: string): HttpPage {
  return (_query, controller, { ":path": path = "", accept = "" }) => {
    if (/^\/+livez\b/.test(path)) return "ok\n";
    const isForBrowser = /^\/(\?|$)/.test(path) && accept.includes("text/html");
    if (!isForBrowser) throw new HttpError(503, text);
    controller.replyMetadata = headers;
    return new HttpBody("text/html; charset=utf-8", Buffer.from(html));
  };
}
