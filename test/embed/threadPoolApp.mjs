// An application with an embedded node, controlled over IPC by threadPool.slow.test.ts.

import { execFileSync } from "node:child_process";
import { open, stat } from "node:fs/promises";
import { startNode } from "../../dist/embed/index.js";

const options = JSON.parse(process.argv[2]);
const node = await startNode({ ...options, log: console });
node.on("error", (error) => console.log(`failed with ${error.code}: ${error.message}`));
let isPoolBlocked = false;

const commands = {
  /** Opening a FIFO blocks until it has a writer, and this one never gets one. */
  blockPool() {
    const fifo = `${options.dataDir}.${process.pid}.fifo`;
    execFileSync("mkfifo", [fifo]);
    for (let i = 0; i < Number(process.env.UV_THREADPOOL_SIZE); i++) void open(fifo, "r");
    isPoolBlocked = true;
    void stat(".").then(() => (isPoolBlocked = false));
  },
  isPoolBlocked: () => isPoolBlocked,
  usePool: async () => (await stat(".")).isDirectory(),
  ready: () => node.ready(),
  id: () => node.id,
  isLeader: () => node.isLeader,
  async put(count) {
    for (let i = 1; i <= count; i++) {
      // This value is too large for a sync on the event loop.
      await node.clerk.put("key", `${i}`.padEnd(100_000));
      // A log that has only large entries would defer its snapshots.
      for (const key of ["a", "b", "c", "d"]) await node.clerk.put(key, "");
    }
  },
  get: async () => Number(await node.clerk.get("key")),
  /** A read of `key` would wait for this Clerk's pending write of it. */
  listOthers: async () =>
    (await node.clerk.list({ from: "a", to: "e" }).toArray()).map(({ key }) => key).join(""),
  remove: (id) => node.clerk.members.remove(id),
  countMembers: async () => (await node.clerk.members.list()).members.length,
};

async function execute({ id, command, argument }) {
  try {
    process.send({ id, value: await commands[command](argument) });
  } catch (error) {
    process.send({ id, error: error.message });
  }
}

process.on("message", (message) => void execute(message));
console.log("application started");
