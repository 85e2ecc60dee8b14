// Usage: PORT=3000 OPTIONS='{ "dataDir": "data" }' server.mjs

import cluster from "node:cluster";
import { createServer } from "node:http";
import { startNode } from "mprpc-raft";

const node = await startNode(JSON.parse(process.env.OPTIONS));
await node.ready();

const routes = {
  "/role": async () => node.role,
  "/count-with-lock": () => node.clerk.withLock("counter-lock", () => node.clerk.add("counter", 1)),
  "/count": () => node.clerk.add("counter", 1),
  // Windows has no signal that a process can handle.
  "/stop": async () => stop(),
};

const server = createServer((request, response) => {
  // A request on an idle connection would race with the shutdown.
  response.setHeader("connection", "close");
  routes[request.url]().then(
    (result) => response.end(JSON.stringify(result ?? null)),
    (error) => response.writeHead(500).end(error.stack),
  );
}).listen(Number(process.env.PORT), "127.0.0.1");

function stop() {
  server.close(() => void node.close().then(exit));
}

/** A cluster's primary may still be handing over a connection, which would hang if the worker exited first. */
function exit() {
  if (cluster.isWorker) cluster.worker.disconnect().once("disconnect", () => process.exit());
  else process.exit();
}

process.once("SIGINT", stop);
