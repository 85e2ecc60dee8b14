/** Starts a node and writes a key. Then it sends the resident bytes that it had before. Argument: OPTIONS_AS_JSON */

import type { StartNodeOptions } from "mprpc-raft";

const bytesBefore = process.memoryUsage.rss();
const { startNode } = await import("mprpc-raft");
const node = await startNode(JSON.parse(process.argv[2]!) as StartNodeOptions);
await node.clerk.put("key", "value");
process.send!(bytesBefore);
// Stay alive to be measured.
process.channel!.ref();
