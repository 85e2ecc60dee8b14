/**
 * Each test process allocates ports from its own block, which it reserves by listening on the block's first port.
 *
 * By default, a node also opens its port plus 1,000 for the admin server, and plus 2,000 for the etcd API. The blocks
 * therefore lie in ranges of 1,000 ports, and the 2,000 ports after each range are left for those servers. All of these
 * ports are below 32,768: higher ones are ephemeral, and C++ nodes can't use them.
 */

import { randomInt } from "node:crypto";
import { listenOn, portsEnd } from "../../lib/freePorts.js";

const defaultOffsets = [0, 1_000, 2_000];
const rangePorts = 1_000;
const blockPorts = 125;
/** The gap before the first range is for the admin ports of the nodes that choose their own port. */
const rangeStarts = [1_000, 4_000, 7_000].map((offset) => portsEnd + offset);

let block: Promise<number> | undefined;
let used = 0;

/**
 * Returns distinct unused ports. They and their default admin and etcd ports stay reserved against tests in other
 * processes, no matter when this test binds them.
 */
export async function freePorts(count: number): Promise<number[]> {
  const firstPort = await (block ??= reserveBlock());
  const found: number[] = [];
  while (found.length < count) {
    const port = firstPort + 1 + (used++ % (blockPorts - 1));
    const areFree = await Promise.all(defaultOffsets.map((offset) => isFree(port + offset)));
    if (areFree.every(Boolean)) found.push(port);
  }
  return found;
}

/** Returns the first port of a block that stays reserved until the process exits. */
async function reserveBlock(): Promise<number> {
  for (;;) {
    const rangeStart = rangeStarts[randomInt(rangeStarts.length)]!;
    const firstPort = rangeStart + blockPorts * randomInt(rangePorts / blockPorts);
    const server = await listenOn(firstPort);
    if (server === null) continue;
    server.unref();
    return firstPort;
  }
}

async function isFree(port: number): Promise<boolean> {
  const server = await listenOn(port);
  if (server === null) return false;
  await new Promise((done) => server.close(done));
  return true;
}
