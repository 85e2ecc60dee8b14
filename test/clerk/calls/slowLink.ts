import { connect, createServer, type AddressInfo, type Socket } from "node:net";
import type { ClerkNode } from "../../../clerk/index.js";

const ticksPerSecond = 50;

/** A proxy to a node, throttled to `bytesPerSecond` in each direction. */
export class SlowLink {
  /** Bytes forwarded to the node. */
  bytesSent = 0;
  readonly #server = createServer((client) => this.#forward(client));
  readonly #sockets = new Set<Socket>();
  readonly #node: ClerkNode;
  readonly #bytesPerTick: number;

  constructor(node: ClerkNode, bytesPerSecond: number) {
    this.#node = node;
    this.#bytesPerTick = Math.ceil(bytesPerSecond / ticksPerSecond);
  }

  async open(): Promise<ClerkNode> {
    await new Promise<void>((resolve) => this.#server.listen(0, "127.0.0.1", resolve));
    return { host: "127.0.0.1", port: (this.#server.address() as AddressInfo).port };
  }

  close(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }

  #forward(client: Socket): void {
    const node = connect(this.#node.port, this.#node.host);
    for (const socket of [client, node]) {
      this.#sockets.add(socket);
      socket.setNoDelay(true);
      socket.on("error", () => {});
      socket.on("close", () => [client, node].forEach((end) => end.destroy()));
    }
    this.#passOn(client, node, (bytes) => (this.bytesSent += bytes));
    this.#passOn(node, client, () => {});
  }

  #passOn(from: Socket, to: Socket, count: (bytes: number) => void): void {
    const timer = setInterval(() => {
      const left = Math.min(this.#bytesPerTick, from.readableLength);
      const chunk = left === 0 ? null : (from.read(left) as Buffer | null);
      // `read(0)` makes the stream resume reading from its socket.
      if (left === 0) from.read(0);
      if (chunk === null || to.destroyed) return;
      count(chunk.length);
      to.write(chunk);
    }, 1000 / ticksPerSecond);
    from.on("close", () => clearInterval(timer));
  }
}
