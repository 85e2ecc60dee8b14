// Usage: floodingClient.mjs NODES_FILE
// Writes as fast as it can until it is killed, and ignores failures.

import { Clerk } from "mprpc-raft/clerk";

const writerCount = 2_000;
const keyCount = 1_000;
const value = Buffer.alloc(1_000, "v");
// One Clerk would leave the leader idle between its batches.
const clerks = Array.from({ length: 50 }, () => new Clerk(process.argv[2]));

async function keepWriting(clerk, key) {
  for (;;) await clerk.put(key, value).catch(() => {});
}

for (let i = 0; i < writerCount; i++)
  void keepWriting(clerks[i % clerks.length], `flood-${i % keyCount}`);
