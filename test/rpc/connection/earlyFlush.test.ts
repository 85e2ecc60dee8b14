import { once } from "node:events";
import { connect } from "node:net";
import { Worker } from "node:worker_threads";
import { expect, test, vi } from "vitest";
import { Connection, flushBytes } from "../../../rpc/connection/connection.js";
import { rpcDefaults } from "../../../rpc/options.js";
import { closeLater } from "../../support/cleanup.js";
import { waitTimeoutMs } from "../../support/eventually.js";

const ignored = { onData() {}, onEnd() {}, onClosed() {}, onOutputFull() {} };

/** Counts received bytes in a worker thread, so that the test can block within a single tick. */
const peer = `
  const { parentPort, workerData } = require("node:worker_threads");
  const server = require("node:net").createServer((socket) =>
    socket.on("data", ({ length }) => {
      Atomics.add(workerData, 0, length);
      Atomics.notify(workerData, 0);
    }));
  server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));
`;

async function connected(received: Int32Array): Promise<Connection> {
  const worker = new Worker(peer, { eval: true, workerData: received });
  closeLater(() => worker.terminate());
  const [port] = (await once(worker, "message")) as [number];
  const socket = connect(port, "127.0.0.1");
  closeLater(() => socket.destroy());
  await once(socket, "connect");
  return new Connection(socket, ignored, rpcDefaults);
}

/** Blocks this thread. */
function waitFor(received: Int32Array, bytes: number): void {
  const until = performance.now() + waitTimeoutMs;
  for (;;) {
    const now = Atomics.load(received, 0);
    if (now >= bytes || performance.now() > until) return;
    Atomics.wait(received, 0, now, 100);
  }
}

test("the first part of large output reaches the peer before the end of the tick", async () => {
  const received = new Int32Array(new SharedArrayBuffer(4));
  const connection = await connected(received);
  const piece = new Uint8Array(1024);
  const bytes = 4 * flushBytes;
  for (let i = 0; i < bytes / piece.length; i++) connection.open().raw(piece);
  waitFor(received, flushBytes);
  expect(Atomics.load(received, 0)).toBeGreaterThanOrEqual(flushBytes);
  // Eventually every byte arrives exactly once.
  await new Promise((resolve) => setImmediate(resolve));
  waitFor(received, bytes);
  expect(Atomics.load(received, 0)).toBe(bytes);
});

test("small output is coalesced into one write at the end of the tick", async () => {
  const received = new Int32Array(new SharedArrayBuffer(4));
  const connection = await connected(received);
  const write = vi.spyOn(connection.socket, "write");
  for (let i = 0; i < 4; i++) connection.open().raw(new Uint8Array(1024));
  expect(write).not.toHaveBeenCalled();
  await new Promise((resolve) => setImmediate(resolve));
  waitFor(received, 4096);
  expect(write).toHaveBeenCalledTimes(1);
  expect(Atomics.load(received, 0)).toBe(4096);
});
