/**
 * Raw-socket baseline: the server echoes bytes, and the client counts them. It has no framing, call IDs, message codecs,
 * limits or deadlines.
 */

import { once } from "node:events";
import { connect as connectSocket, createServer, type AddressInfo } from "node:net";
import type { Caller, Peer } from "./peer.js";

async function serve(): Promise<number> {
  const server = createServer({ noDelay: true }, (socket) => {
    socket.on("data", (chunk: Buffer) => socket.write(chunk)).on("error", () => {});
  });
  server.listen(0, "127.0.0.1");
  await once(server, "listening");
  return (server.address() as AddressInfo).port;
}

/** The calls that follow the replies in one chunk are sent in one write, without copying. */
async function connect(port: number, payload: Uint8Array): Promise<Caller> {
  const socket = connectSocket({ host: "127.0.0.1", port, noDelay: true });
  await once(socket, "connect");
  /** Replies arrive in order. */
  const pending: (() => void)[] = [];
  let payloads = Buffer.alloc(0);
  let [receivedBytes, unsentBytes, isReading] = [0, 0, false];
  const flush = (): void => {
    if (payloads.length < unsentBytes) payloads = Buffer.alloc(unsentBytes, payload);
    if (unsentBytes > 0) socket.write(payloads.subarray(0, unsentBytes));
    unsentBytes = 0;
  };
  socket.on("data", ({ length }: Buffer) => {
    const replies = Math.floor((receivedBytes + length) / payload.length);
    receivedBytes = (receivedBytes + length) % payload.length;
    isReading = true;
    for (const done of pending.splice(0, replies)) done();
    isReading = false;
    flush();
  });
  return {
    call(done) {
      pending.push(done);
      unsentBytes += payload.length;
      if (!isReading) flush();
    },
    close: () => void socket.destroy(),
  };
}

export const socketPeer: Peer = { serve, connect };
