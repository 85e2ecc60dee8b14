/**
 * Runs in a container, and appends to a key until stdin closes. Prints each value once it is acknowledged, and fails if
 * any append fails. This is the container tests' only use of the Clerk.
 */

import { setTimeout as sleep } from "node:timers/promises";
import { Clerk } from "../../../../clerk/index.js";
import { callPauseMs, waitTimeoutMs } from "../../../support/eventually.js";

const { KV_NODES: nodes, KV_CERTS: tls, KV_SECRET: secret } = process.env;
const credentials = secret === undefined ? { tls: tls! } : { secret };
const clerk = new Clerk(nodes!.split(","), { ...credentials, timeoutMs: waitTimeoutMs });

process.stdin.resume();
for (let index = 0; !process.stdin.readableEnded; index++) {
  await clerk.append(process.argv[2]!, `${index};`);
  process.stdout.write(`${index};`);
  await sleep(callPauseMs);
}
await clerk.close();
