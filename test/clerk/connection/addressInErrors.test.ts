import { once } from "node:events";
import { connect, createServer, Socket, type AddressInfo } from "node:net";
import { expect, onTestFinished, test } from "vitest";
import { Clerk, type ClerkSettings } from "../../../clerk/index.js";
import { formatStatus } from "../../../cli/status.js";
import { mentionsAddress } from "../../../lib/address.js";
import { MprpcChannel, RpcProvider } from "../../../rpc/index.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { getFailure } from "../harness.js";

async function expectNamedOnce(address: string, settings?: ClerkSettings): Promise<void> {
  const clerk = closeAfterTest(new Clerk([address], settings));
  void getFailure(clerk.get("x"));
  await new Promise((resolve) => clerk.once("connectionError", resolve));
  const { message } = await getFailure(clerk.get("x", { timeoutMs: 20 }));
  const host = address.replace(/^\[|\]?:\d+$/g, "");
  for (const text of [message, formatStatus(await clerk.status())]) {
    expect(text).toContain(address);
    expect(text.split(host)).toHaveLength(2);
  }
}

/** Starts a server that closes each connection, and returns its port. */
async function listen(): Promise<number> {
  const server = createServer((socket) =>
    socket
      .on("error", () => {})
      .resume()
      .end(),
  );
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  return (server.address() as AddressInfo).port;
}

test.each(["127.0.0.1:1", "[::1]:1", "localhost:1"])(
  "the closed port %s is named once",
  (address) => expectNamedOnce(address),
);

test.each([{}, { secret: "0123456789abcdef".repeat(4) }])(
  "a server that closes the connection is named once, given %j",
  async (settings) => expectNamedOnce(`127.0.0.1:${await listen()}`, settings),
);

test("a port that is in use is named once", async () => {
  const port = await listen();
  await expect(new RpcProvider().run("127.0.0.1", port)).rejects.toMatchObject({
    message: `listening on 127.0.0.1:${port}: listen EADDRINUSE: address already in use`,
  });
});

const failWith = (error: Error) => () => new Socket().destroy(error);
const closedPort = (address: string) =>
  Object.assign(new Error(`connect ECONNREFUSED ${address}:1`), { address, port: 1 });
const notFound = Object.assign(new Error("getaddrinfo ENOTFOUND db"), {
  code: "ENOTFOUND",
  hostname: "db",
});

test.each([
  ["cannot resolve the host name (ENOTFOUND)", failWith(notFound)],
  [
    "connect ECONNREFUSED [::1]:1; connect ECONNREFUSED 10.0.0.1:1",
    failWith(new AggregateError(["::1", "10.0.0.1"].map(closedPort))),
  ],
  ["connect ENOENT /missing.sock", () => connect("/missing.sock")],
])("a channel keeps the error code and any other address: %s", async (text, createSocket) => {
  const channel = closeAfterTest(new MprpcChannel({ host: "db", port: 1, createSocket }));
  const failure = new Promise((resolve) => (channel.onConnectFailed = resolve));
  channel.connectNow();
  expect(await failure).toMatchObject({ message: `connecting to db:1: ${text}` });
});

test("an address is not mistaken for a longer one", () => {
  expect(mentionsAddress("forwarding to db:10 or mydb:1", "db:1")).toBe(false);
});
