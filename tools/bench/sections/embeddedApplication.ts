/** An application that loads the package and starts a node when its parent sends the options. */
import { once } from "node:events";
import type { StartNodeOptions } from "mprpc-raft";

process.send!("waiting");
const [options] = (await once(process, "message")) as [StartNodeOptions];
const { startNode } = await import("mprpc-raft");
const node = await startNode(options);
await node.ready();
await node.clerk.get("any");
process.send!("ready");
