import { createServer, type Server } from "node:net";
import { random } from "./environment.js";

/** Lowest port to allocate. Lower ports are often used by well-known services. */
const minPort = 10_000;
/** Exclusive upper bound of the allocated ports. Higher ports are reserved for tests. */
export const portsEnd = 22_000;

/** Returns distinct local ports that were free at the time of the check. */
export async function freePorts(count: number): Promise<number[]> {
  const found = new Map<number, Server>();
  while (found.size < count) {
    const port = minPort + Math.floor(random() * (portsEnd - minPort));
    // A node's admin and etcd ports default to its own port plus 1,000 and 2,000.
    if ([...found.keys()].some((it) => [1_000, 2_000].includes(Math.abs(it - port)))) continue;
    const server = await listenOn(port);
    if (server !== null) found.set(port, server);
  }
  const closed = [...found.values()].map((server) => new Promise((done) => server.close(done)));
  await Promise.all(closed);
  return [...found.keys()];
}

/** Returns null if the port is in use. */
export function listenOn(port: number): Promise<Server | null> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(null));
    server.listen(port, "127.0.0.1", () => resolve(server));
  });
}
