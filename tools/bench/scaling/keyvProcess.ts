/** Calls Keyv's batch methods, and prints the peak resident memory in MiB. Arguments: ADDRESS KEY_COUNT */

import { Clerk } from "mprpc-raft/clerk";
import { KeyvClerk } from "mprpc-raft/keyv";
import { listKeys, timeoutMs } from "./server.js";

const [address, count] = process.argv.slice(2);
const clerk = new Clerk(address!);
const store = new KeyvClerk(clerk, { timeoutMs });
const keys = listKeys(Number(count));
await store.setMany(keys.map((key) => ({ key, value: "v" })));
await store.hasMany(keys);
await store.deleteMany(keys);
await clerk.close();
console.log(process.resourceUsage().maxRSS / 1024);
