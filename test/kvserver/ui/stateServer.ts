/**
 * A fake admin server for UI development. It serves each recorded state under its own path, such as `/healthy/` or
 * `/fullDisk/`.
 */

import { createServer, type Server, type ServerResponse } from "node:http";
import { uiAssets } from "../../../cluster/admin/gen/uiAssets.js";
import { contentSecurityPolicy } from "../../../cluster/admin/http/adminServer.js";
import { recordedState, stateNames } from "./recordedStates.js";
import { jobs, keyPage, keyView, leases, prefixSize } from "./recordedStore.js";

const types: Readonly<Record<string, string>> = {
  "index.html": "text/html; charset=utf-8",
  "main.js": "text/javascript",
  "style.css": "text/css",
};

export function createStateServer(): Server {
  return createServer(({ url = "/" }, response) => {
    const { pathname, searchParams } = new URL(url, "http://localhost");
    const [, state = "", ...rest] = pathname.split("/");
    if (stateNames.includes(state)) respond(state, rest.join("/"), searchParams, response);
    else
      sendHtml(response, stateNames.map((name) => `<p><a href="/${name}/">${name}</a>`).join(""));
  });
}

function respond(
  state: string,
  path: string,
  parameters: URLSearchParams,
  response: ServerResponse,
): void {
  const recorded = recordedState(state);
  const routes: Readonly<Record<string, () => unknown>> = {
    livez: () => "ok",
    "api/overview": () => recorded.overview,
    "api/series": () => ({ points: recorded.points }),
    "api/timeline": () => ({ events: recorded.events }),
    "api/forecast": () => ({ forecasts: recorded.forecasts }),
    "api/leases": () => leases(Date.now()),
    "api/jobs": () => jobs(Date.now()),
    "api/keys": () => keyPage(parameters),
    "api/size": () => prefixSize(parameters),
    "api/key": () => keyView(parameters),
  };
  const create = routes[path];
  if (create === undefined) return sendFile(path || "index.html", response);
  const body = create();
  response.writeHead(body === null ? 404 : 200, { "content-type": "application/json" });
  response.end(body ? JSON.stringify(body) : "key not found");
}

function sendFile(name: string, response: ServerResponse): void {
  const type = types[name];
  if (type === undefined) return void response.writeHead(404).end();
  response.writeHead(200, {
    "content-type": type,
    "content-security-policy": contentSecurityPolicy,
  });
  response.end(uiAssets[name]);
}

function sendHtml(response: ServerResponse, html: string): void {
  response.writeHead(200, { "content-type": "text/html" }).end(html);
}
