import { randomInt } from "node:crypto";
import type { Server } from "node:net";
import { listenOn, portsEnd } from "../../lib/freePorts.js";

/**
 * Test ports are allocated in blocks; listening on a block's first port reserves the block. Ports from 32,768 up are
 * avoided: they are ephemeral, and C++ nodes can't use them.
 */
const blockPorts = 256;
const blockCount = Math.floor((32_768 - portsEnd) / blockPorts);

let block: Server | null = null;
let firstPort = 0;
let used = 0;

/**
 * Returns distinct unused ports. They stay reserved against tests in other processes, no matter when this test binds
 * them.
 */
export async function freePorts(count: number): Promise<number[]> {
  while (block === null) {
    firstPort = portsEnd + blockPorts * randomInt(blockCount);
    block = await listenOn(firstPort);
    block?.unref();
  }
  const found: number[] = [];
  while (found.length < count) {
    const port = firstPort + 1 + (used++ % (blockPorts - 1));
    const server = await listenOn(port);
    if (server === null) continue;
    await new Promise((done) => server.close(done));
    found.push(port);
  }
  return found;
}
