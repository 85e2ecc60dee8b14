import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { freePorts } from "../../support/freePorts.js";
import { cppHost } from "./cppProcesses.js";
import { parseFrames, type SeenRequest } from "./seenRequests.js";

/**
 * A proxy in front of protocol v1 servers that records requests they cannot handle. Each request is forwarded in a
 * single write.
 */
export class Wiretap {
  /** Proxy addresses, in node order. */
  readonly nodes: readonly { readonly host: string; readonly port: number }[];
  requests = 0;
  /** Number of connections that clients closed with a reply outstanding. */
  abandoned = 0;
  readonly violations: string[] = [];
  /** Called for each request to node `id` before it is forwarded. */
  onRequest: (id: number, request: SeenRequest) => void = () => {};
  /** Called with each chunk that node `id` sends, and the connection's last request. */
  onReply: (id: number, reply: Buffer, request: SeenRequest | null) => void = () => {};
  readonly #lines: readonly Line[];

  private constructor(lines: readonly Line[]) {
    this.#lines = lines;
    this.nodes = lines.map(({ server }) => {
      return { host: cppHost, port: (server.address() as AddressInfo).port };
    });
  }

  static async before(ports: readonly number[]): Promise<Wiretap> {
    const own = await freePorts(ports.length);
    const lines = ports.map((port, id) => new Line(id, port));
    await Promise.all(lines.map((line, id) => line.listen(own[id]!)));
    const tap = new Wiretap(lines);
    for (const line of lines) line.tap = tap;
    return tap;
  }

  /** Pauses or resumes forwarding of the replies of node `id`. */
  hold(id: number, held: boolean): void {
    this.#lines[id]!.hold(held);
  }

  async close(): Promise<void> {
    await Promise.all(this.#lines.map((line) => line.close()));
  }
}

class Line {
  readonly id: number;
  tap: Wiretap | null = null;
  readonly server: Server;
  held = false;
  readonly #pairs = new Set<Pair>();

  constructor(id: number, port: number) {
    this.id = id;
    this.server = createServer({ noDelay: true }, (client) => {
      const pair = new Pair(client, port, this.tap!, this);
      this.#pairs.add(pair);
      client.once("close", () => this.#pairs.delete(pair));
    });
  }

  listen(port: number): Promise<void> {
    return new Promise((resolve) => this.server.listen(port, cppHost, resolve));
  }

  hold(held: boolean): void {
    this.held = held;
    for (const pair of this.#pairs) pair.hold(held);
  }

  close(): Promise<void> {
    for (const pair of this.#pairs) pair.end();
    return new Promise((resolve) => this.server.close(() => resolve()));
  }
}

/** A client connection and its upstream connection to the node. */
class Pair {
  readonly #client: Socket;
  readonly #node: Socket;
  #outstanding = 0;
  #lastRequest: SeenRequest | null = null;
  #unread = Buffer.alloc(0);

  constructor(client: Socket, port: number, tap: Wiretap, { id, held }: Line) {
    this.#client = client;
    this.#node = connect({ host: cppHost, port, localAddress: "127.0.0.1", noDelay: true });
    if (held) this.#node.pause();
    client.on("data", (chunk: Buffer) => {
      this.#unread = Buffer.concat([this.#unread, chunk]);
      const { frames, end } = parseFrames(this.#unread);
      if (frames.length === 0) return;
      const whole = this.#unread.subarray(0, end);
      this.#unread = this.#unread.subarray(end);
      for (const { request } of frames) this.#note(request, tap, id);
      this.#node.write(whole);
    });
    this.#node.on("data", (reply: Buffer) => {
      this.#outstanding--;
      tap.onReply(id, reply, this.#lastRequest);
      client.write(reply);
    });
    client.on("close", () => {
      if (this.#outstanding > 0) tap.abandoned++;
      this.#node.destroy();
    });
    // Propagate the way the node closed the connection: FIN or reset.
    this.#node.on("end", () => client.destroySoon());
    this.#node.on("error", () => client.resetAndDestroy());
    client.on("error", () => {});
  }

  hold(held: boolean): void {
    if (held) this.#node.pause();
    else this.#node.resume();
  }

  end(): void {
    this.#client.destroy();
    this.#node.destroy();
  }

  #note(request: SeenRequest, tap: Wiretap, id: number): void {
    tap.requests++;
    this.#lastRequest = request;
    const wrong = (what: string): number => tap.violations.push(`node ${id}: ${what}`);
    if (++this.#outstanding > 1) wrong("a request before the reply to the previous request");
    if (request.bytes > 60_000) wrong(`a request of ${request.bytes} bytes`);
    tap.onRequest(id, request);
  }
}
