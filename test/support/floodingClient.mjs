// Usage: floodingClient.mjs NODES_FILE
// Writes as fast as it can until it is killed, and ignores failures.
import { Clerk } from "mprpc-raft/clerk";

const maxCallsInFlight = 2_000;
const keyCount = 1_000;
const value = Buffer.alloc(1_000, "v");
const clerk = new Clerk(process.argv[2], { maxCallsInFlight });

async function keepWriting(key) {
  for (;;) await clerk.put(key, value).catch(() => {});
}

for (let i = 0; i < maxCallsInFlight; i++) void keepWriting(`flood-${i % keyCount}`);
