import { createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { connect, type Socket } from "node:net";
import { expect, test } from "vitest";
import { Connection, maxSocketWriteBytes } from "../../../rpc/connection/connection.js";
import { rpcDefaults, rpcLimits } from "../../../rpc/options.js";
import { closeLater, rawServer, until } from "../support.js";

const ignored = { onData() {}, onEnd() {}, onClosed() {}, onOutputFull() {} };

async function connected(onPeer: (socket: Socket) => void): Promise<Connection> {
  const server = await rawServer(({ socket }) => onPeer(socket));
  const socket = connect(server.port, "127.0.0.1");
  closeLater(() => socket.destroy());
  await once(socket, "connect");
  return new Connection(socket, ignored, rpcDefaults);
}

test("borrowed and copied output arrives in order, even at a slow reader", async () => {
  const peers: Socket[] = [];
  const sent = createHash("sha256");
  const received = createHash("sha256");
  let receivedBytes = 0;
  const connection = await connected((socket) => {
    peers.push(socket);
    socket.pause();
    socket.on("data", (chunk: Buffer) => {
      received.update(chunk);
      receivedBytes += chunk.length;
    });
  });
  const sizes = [0, 10, rpcLimits.minZeroCopyBytes, 100_000, maxSocketWriteBytes, 3_000_000];
  let bytes = 0;
  for (let tick = 0; tick < 4; tick++) {
    for (const size of sizes) {
      const value = randomBytes(size);
      const writer = connection.open();
      const before = writer.length;
      writer.byte(tick).borrow(value).byte(tick);
      bytes += writer.length - before;
      sent.update(Uint8Array.of(tick)).update(varint(size)).update(value);
      sent.update(Uint8Array.of(tick));
    }
    await new Promise((resolve) => setImmediate(resolve));
  }
  await until(() => peers.length === 1, "the peer is connected");
  expect(connection.outputBytes).toBeGreaterThan(0);
  peers[0]!.resume();
  await until(() => receivedBytes === bytes, "all bytes have arrived");
  expect(received.digest("hex")).toBe(sent.digest("hex"));
  await until(() => connection.outputBytes === 0, "the output is drained");
});

function varint(value: number): Uint8Array {
  const bytes: number[] = [];
  let rest = value;
  for (; rest > 0x7f; rest >>>= 7) bytes.push((rest & 0x7f) | 0x80);
  return Uint8Array.from([...bytes, rest]);
}
