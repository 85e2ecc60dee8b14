// Three Socket.IO servers with one client each, which use the adapter of docs/guides/patterns.md.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { startTestCluster } from "mprpc-raft/testing";
import { Server } from "socket.io";
import { io } from "socket.io-client";
import { createAdapter } from "./adapter.js";

const numbers = Array.from({ length: 300 }, (_, n) => n);
const cluster = await startTestCluster({ nodes: 3 });

// An exception in onProgress ends a watch.
let failuresLeft = 0;
const prototype = Object.getPrototypeOf(cluster.clerk().namespace("any/"));
const { watch } = prototype;
prototype.watch = function (key, options) {
  const onProgress = (revision) => {
    options.onProgress(revision);
    if (failuresLeft-- > 0) throw new Error("planned failure");
  };
  return watch.call(this, key, { ...options, onProgress });
};

async function startInstance() {
  const http = createServer().listen(0, "127.0.0.1");
  const server = new Server(http, { adapter: createAdapter(cluster.clerk()) });
  await once(http, "listening");
  const client = io(`http://127.0.0.1:${http.address().port}`, { transports: ["websocket"] });
  const received = [[], [], []];
  client.on("number", (sender, bytes) => received[sender].push(Number(bytes.toString())));
  await once(client, "connect");
  return { server, client, received };
}

const instances = await Promise.all([0, 1, 2].map(startInstance));
while ((await instances[0].server.fetchSockets()).length < 3) await sleep(100);

// The receivers can't encode this message, because its prototype becomes a Buffer on the way.
instances[0].server.emit("odd", Object.fromEntries([["__proto__", Buffer.from("x")]]));

let failover;
for (const n of numbers) {
  for (const [sender, { server }] of instances.entries())
    server.emit("number", sender, Buffer.from(`${n}`));
  if (n === 100) failuresLeft = 1;
  if (n === 200) failover = cluster.stop(await cluster.leader());
  await sleep(5);
}
await failover;

for (const { received } of instances) {
  while (received.some((list) => list.at(-1) !== numbers.at(-1))) await sleep(100);
  assert.deepEqual(received, [numbers, numbers, numbers]);
}
for (const { server, client } of instances) {
  client.close();
  await server.close();
}
await cluster.close();
