// Runs a node in a process that has real problems. An exception fails the test: see troubles.slow.test.ts.

import assert from "node:assert/strict";
import { once } from "node:events";
import { closeSync, mkdirSync, openSync, readdirSync, renameSync, rmdirSync } from "node:fs";
import { join } from "node:path";
import { setTimeout } from "node:timers/promises";
import { createNodeLogger } from "../../../dist/cli/server/serverLog.js";
import { startNode } from "../../../dist/embed/index.js";
import { processWide } from "../../../dist/embed/processWide.js";
import { keepProcessAlive } from "../../../dist/lib/environment.js";

const [scenario, root] = process.argv.slice(2);
const settings = { segmentBytes: 65_536, snapshotLogBytes: 131_072 };
const options = { dataDir: join(root, "data"), settings, clerk: { timeoutMs: 30_000 } };

/** Takes all descriptors, including those that become free later, until the returned function is called. */
function exhaustDescriptors() {
  const held = [];
  const take = () =>
    assert.throws(() => {
      for (;;) held.push(openSync("/dev/null"));
    }, /EMFILE/);
  take();
  const timer = setInterval(take, 1);
  return () => {
    clearInterval(timer);
    for (const fd of held) closeSync(fd);
  };
}

async function fillSegments({ clerk }, callOptions) {
  for (let i = 0; i < 10; i++) await clerk.put("key", "x".repeat(30_000), callOptions);
}

async function writeUntilShortage(node) {
  for (let error; !error?.message.includes("EMFILE");) {
    error = await fillSegments(node, { timeoutMs: 500 }).catch((thrown) => thrown);
    assert.notEqual(error?.code, "CLOSED");
  }
}

const scenarios = {
  async descriptors() {
    const owner = await startNode(options);
    await owner.clerk.put("first", "1");
    let release = exhaustDescriptors();
    await writeUntilShortage(owner);
    release();
    await fillSegments(owner);

    // Makes the node attach, as it would in another process.
    processWide("nodes").clear();
    const successor = await startNode(options);
    release = exhaustDescriptors();
    await writeUntilShortage(owner);
    await owner.close();
    await writeUntilShortage(successor);
    release();
    assert.equal(await successor.clerk.get("first"), "1");
    await successor.close();
  },

  async replacedDirectory() {
    const node = await startNode(options);
    const failed = once(node, "error");
    await node.ready();
    const release = exhaustDescriptors();
    await writeUntilShortage(node);
    const directory = join(options.dataDir, "node0");
    renameSync(directory, join(root, "moved"));
    mkdirSync(directory);
    // An attempt that has already passed its check can't notice the replacement, so it must still find no descriptor.
    await setTimeout(200);
    release();
    assert.equal((await failed)[0].code, "MISSING");
    assert.deepEqual(readdirSync(directory), []);
  },

  async workingDirectory() {
    const release = join(root, "release");
    mkdirSync(release);
    process.chdir(release);
    const node = await startNode(options);
    rmdirSync(release);
    await fillSegments(node);
    await node.close();
    // Whether a thread needs a working directory depends on the version of Node.js.
    await startNode(options).then(
      (next) => next.close(),
      ({ message }) => assert.match(message, /working directory .* has been deleted/),
    );
  },

  async logger() {
    for (const fail of [() => assert.fail("broken"), async () => assert.fail("broken")]) {
      const warned = once(process, "warning");
      const log = { debug: fail, info: fail, warn: fail, error: fail };
      const node = await startNode({ ...options, log });
      assert.match((await warned)[0].message, /logger has failed: broken/);
      await node.clerk.put("key", "1");
      await node.close();
    }
  },

  async stdout() {
    const log = createNodeLogger("info");
    for (let i = 0; i < 5_000; i++) log.info({}, "x".repeat(1_000));
    console.error("logged");
  },
};
// Waiting for an event does not keep the process alive.
await keepProcessAlive(scenarios[scenario]());
