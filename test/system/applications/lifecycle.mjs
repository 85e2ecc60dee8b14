// Usage: lifecycle.mjs DATA_DIR [9 PORTS]
// Runs server.mjs on the current runtime and operating system. It needs no test framework, shell or signal handler.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { getText } from "./getText.mjs";

const [directory, ...given] = process.argv.slice(2);
const ports = Array.from({ length: 9 }, (_, at) => Number(given[at] ?? 7100 + at));
const script = fileURLToPath(new URL("server.mjs", import.meta.url));
const children = [];

async function start(port, options) {
  const env = { ...process.env, PORT: String(port), OPTIONS: JSON.stringify(options) };
  const child = spawn(process.execPath, [script], { env, stdio: "inherit" });
  children.push(child);
  const exited = once(child, "exit");
  const get = async (route) => JSON.parse(await getText(port, route));
  while (!(await getText(port, "/role").catch(() => false))) {
    assert.equal(child.exitCode ?? child.signalCode, null, "the server has exited");
    await sleep(100);
  }
  return {
    count: () => get("/count-with-lock"),
    getRole: () => get("/role"),
    async kill() {
      child.kill("SIGKILL");
      await exited;
    },
    async stop() {
      await get("/stop");
      assert.deepEqual(await exited, [0, null]);
    },
  };
}

/** Three instances as in the README, followed by a crash and a restart of each instance. */
async function runCluster() {
  const peers = ports.slice(3, 6).map((port) => `127.0.0.1:${port}`);
  const secret = randomBytes(32).toString("hex");
  const startInstance = (id) =>
    start(ports[id], {
      dataDir: path.join(directory, String(id)),
      address: peers[id],
      peers,
      secret,
      settings: { adminPort: ports[6 + id] },
    });
  const servers = await Promise.all([0, 1, 2].map(startInstance));
  let count = 0;
  for (const server of servers) assert.equal(await server.count(), ++count);
  assert.match(await getText(ports[6], "/"), /main\.js/);
  console.log("quick start");

  for (const id of servers.keys()) {
    await servers[id].kill();
    assert.equal(await servers[(id + 1) % 3].count(), ++count);
    servers[id] = await startInstance(id);
    assert.equal(await servers[id].count(), ++count);
  }
  for (const server of servers) await server.kill();
  console.log("failover");
}

async function shareDirectory() {
  const options = { dataDir: path.join(directory, "shared") };
  const first = await start(ports[0], options);
  const second = await start(ports[1], options);
  assert.deepEqual([await first.getRole(), await second.getRole()], ["owner", "attached"]);
  assert.deepEqual([await first.count(), await second.count()], [1, 2]);
  console.log("attach");

  await first.kill();
  assert.deepEqual([await second.count(), await second.getRole()], [3, "owner"]);
  const third = await start(ports[2], options);
  await second.stop();
  assert.deepEqual([await third.count(), await third.getRole()], [4, "owner"]);
  console.log("takeover");

  await third.stop();
  const restarted = await start(ports[0], options);
  assert.equal(await restarted.count(), 5);
  await restarted.stop();
  console.log("restart");
}

process.on("exit", () => children.forEach((child) => child.kill("SIGKILL")));
// Ends a hang before the test runner kills this process, which would leave the servers running.
setTimeout(() => assert.fail("timed out"), 240_000).unref();
await runCluster();
await shareDirectory();
