import { once } from "node:events";
import { createServer, type AddressInfo, type Socket } from "node:net";
import { expect, it, onTestFinished, vi } from "vitest";
import { Clerk, type ClerkNode, type ClerkSettings } from "../../../clerk/index.js";
import { performance } from "../../../lib/timers.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { serveModel } from "../../support/kvServices.js";
import { StoreModel } from "../../support/storeModel.js";
import { getFailure } from "../harness.js";

const host = "127.0.0.1";
/** Nothing listens on these ports, and the kernel never assigns them. */
const closed = [1, 2].map((port) => ({ host, port }));

/** Returns a Clerk, and its events as "NAME PORT". */
function observe(nodes: readonly ClerkNode[], settings?: ClerkSettings) {
  const clerk = closeAfterTest(new Clerk(nodes, { maxBackoffMs: 10, ...settings }));
  const events: string[] = [];
  for (const name of ["connect", "disconnect", "connectionError"] as const)
    clerk.on(name, ({ address }) => events.push(`${name} ${address.replace(`${host}:`, "")}`));
  return { clerk, events };
}

async function listen(onConnection: (socket: Socket) => void): Promise<ClerkNode> {
  const server = createServer((socket) => onConnection(socket.on("error", () => {}).resume()));
  await once(server.listen(0, host), "listening");
  onTestFinished(() => void server.close());
  return { host, port: (server.address() as AddressInfo).port };
}

it("reports each wrong port while the call is pending, and names them all in a timeout", async () => {
  const { clerk, events } = observe(closed);
  const first = new Promise((resolve) => clerk.once("connectionError", resolve));
  void getFailure(clerk.get("x"));
  const error = { cause: { code: "ECONNREFUSED" } };
  expect(await first).toMatchObject({ address: "127.0.0.1:1", error });
  await eventually("both errors", async () => events.length >= 2);
  const { message } = await getFailure(clerk.put("x", "1", { timeoutMs: 100 }));
  for (const { port } of closed) expect(message).toContain(`${host}:${port}: connect ECONNREFUSED`);
  expect(events).toEqual(["connectionError 1", "connectionError 2"]);
});

it("reports a server of another protocol once, and never as connected", async () => {
  let connections = 0;
  const node = await listen((socket) => {
    connections++;
    socket.once("data", () => socket.end("HTTP/1.1 400 Bad Request\r\n\r\n"));
  });
  const { clerk, events } = observe([node]);
  void getFailure(clerk.get("x"));
  await eventually("many attempts", async () => connections > 10);
  expect(events).toEqual([`connectionError ${node.port}`]);
});

it("reports a server that accepts connections and never responds", async () => {
  let connections = 0;
  const node = await listen(() => connections++);
  const { clerk, events } = observe([node], { attemptTimeoutMs: 20 });
  // On a busy machine, the deadline could pass before the first attempt.
  const clock = vi.spyOn(performance, "now").mockReturnValue(performance.now());
  const failure = getFailure(clerk.get("x", { timeoutMs: 1 }));
  clock.mockRestore();
  expect((await failure).message).toContain(`${host}:${node.port}`);
  void getFailure(clerk.get("x"));
  await eventually("many attempts", async () => connections > 3);
  expect(events).toEqual([`connectionError ${node.port}`]);
});

it("reports every outage of a node, but not the closing of the Clerk", async () => {
  const model = new StoreModel();
  let server = closeAfterTest(await serveModel(model));
  const { port } = server.address;
  const { clerk, events } = observe([server.address]);
  await clerk.put("x", "1");
  for (let outage = 0; outage < 2; outage++) {
    expect(events.splice(0)).toEqual([`connect ${port}`]);
    await server.close();
    const put = clerk.put("x", "2");
    await eventually("a failed attempt", async () => events.length >= 2);
    server = closeAfterTest(await serveModel(model, { port }));
    await put;
    expect(events.splice(0, 2)).toEqual([`disconnect ${port}`, `connectionError ${port}`]);
  }
  await clerk.close();
  await server.close();
  expect(events).toEqual([`connect ${port}`]);
});

it("keeps working if a listener throws, and does not call a removed listener", async () => {
  const uncaught: unknown[] = [];
  const onUncaught = (error: unknown): void => void uncaught.push(error);
  process.on("uncaughtException", onUncaught);
  onTestFinished(() => void process.off("uncaughtException", onUncaught));
  const server = closeAfterTest(await serveModel(new StoreModel()));
  const { clerk } = observe([closed[0]!, server.address]);
  const error = new Error("injected");
  const fail = (): never => {
    throw error;
  };
  clerk.on("connectionError", fail).on("connect", fail).off("connect", fail);
  await clerk.put("x", "1");
  expect(await clerk.get("x")).toBe("1");
  expect(uncaught).toEqual([error]);
});

it("rejects a listener for an event that it never emits", () => {
  const { clerk } = observe(closed);
  expect(() => clerk.on("error" as never, () => {})).toThrow(/no event "error".*connectionError/);
});
