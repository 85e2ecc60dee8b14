import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { expect, it } from "vitest";
import { maxWaitingConnections, TcpPort } from "../../rpc/tcpPort.js";
import { closeLater } from "../support/cleanup.js";
import { eventually } from "../support/eventually.js";

const host = "127.0.0.1";

/** Returns a paused port that has just reset the one client for which it had no capacity. */
async function fillPausedPort(): Promise<{ port: TcpPort; waiting: Socket[] }> {
  const port = new TcpPort({ host, port: 0 }, (error) => expect.fail(error.message));
  const address = await port.serve({ accept: () => expect.fail("the port is paused") });
  port.pause();
  const clients = Array.from({ length: maxWaitingConnections + 1 }, () => connect(address));
  for (const client of clients) client.on("error", () => {}).write("early");
  closeLater(() => {
    for (const client of clients) client.destroy();
    return port.close();
  });
  await eventually("a reset", async () => clients.some(({ destroyed }) => destroyed));
  return { port, waiting: clients.filter(({ destroyed }) => !destroyed) };
}

it("gives the next acceptor the waiting connections, with what they have sent", async () => {
  const { port, waiting } = await fillPausedPort();
  const echoes = waiting.map(async (client) => String(await once(client, "data")));
  await port.serve({ accept: (socket) => socket.on("data", (bytes) => socket.end(bytes)) });
  expect(await Promise.all(echoes)).toEqual(Array(maxWaitingConnections).fill("early"));
});

it("resets the waiting connections when it closes", async () => {
  const { port, waiting } = await fillPausedPort();
  expect(waiting).toHaveLength(maxWaitingConnections);
  await port.close();
  await eventually("all resets", async () => waiting.every(({ destroyed }) => destroyed));
});
