import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Socket } from "node:net";

/**
 * Limits an HTTP server's connections by evicting an old one instead of rejecting the new one, so that no client can
 * lock out health checks. It evicts from the larger of two groups: connections with a request in progress, such as a
 * login, and all others. Flooding one group therefore leaves half of the slots to the other.
 */
export function limitConnections(server: Server, maxConnections: number): void {
  // Both are ordered by time of entry. They are keyed by address, because a TLS request has a different socket object.
  const idle = new Map<string, Socket>();
  const busy = new Map<string, Socket>();
  server.on("connection", (socket: Socket) => {
    if (idle.size + busy.size >= maxConnections) evictOldest(busy.size > idle.size ? busy : idle);
    const key = getKey(socket);
    // The peer has already disconnected.
    if (socket.remoteAddress === undefined) socket.destroy();
    else idle.set(key, socket);
    socket.once("close", () => {
      for (const group of [idle, busy]) if (group.get(key) === socket) group.delete(key);
    });
  });
  server.prependListener("request", ({ socket }: IncomingMessage, response: ServerResponse) => {
    const key = getKey(socket);
    move(key, idle, busy);
    response.once("close", () => move(key, busy, idle));
  });
}

function getKey({ localAddress, remoteAddress, remotePort }: Socket): string {
  return `${localAddress} ${remoteAddress} ${remotePort}`;
}

function move(key: string, from: Map<string, Socket>, to: Map<string, Socket>): void {
  const socket = from.get(key);
  if (socket === undefined) return;
  from.delete(key);
  to.set(key, socket);
}

function evictOldest(group: Map<string, Socket>): void {
  const [key, socket] = group.entries().next().value!;
  group.delete(key);
  socket.destroy();
}
