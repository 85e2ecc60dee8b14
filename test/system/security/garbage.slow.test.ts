import { connect } from "node:net";
import { expect, it } from "vitest";
import { silentLogger } from "../../../lib/logger.js";
import { startNodes } from "../../support/fixtures.js";

it("log messages about garbage from an unauthenticated client are rate-limited", async () => {
  let lines = 0;
  const log = { ...silentLogger, warn: () => void lines++ };
  const cluster = await startNodes(1, {}, { log });
  const { host, port } = cluster.nodes[0]!;
  const connections = 100;
  for (let made = 0; made < connections; made++) {
    const socket = connect(port, host).on("error", () => {});
    socket.write(Buffer.alloc(100, 0xff));
    await new Promise((resolve) => socket.once("close", resolve));
  }
  expect(lines).toBeGreaterThan(0);
  // The limit is one line per 5 s, so a slow machine logs a few more.
  expect(lines).toBeLessThan(connections / 4);
});
