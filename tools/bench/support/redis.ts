import type { ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtemp } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { freePorts } from "../../../lib/freePorts.js";
import type { KvClient } from "./load.js";
import { retry, startProcess } from "./processes.js";

/** With these flags, Redis syncs every write before it replies. */
export const syncFlags = ["--appendonly", "yes", "--appendfsync", "always", "--save", ""];

/** Starts a Redis server. It is an asynchronous replica of `primary`, if given. */
export async function startRedis(
  primary?: { port: number },
  flags = syncFlags,
): Promise<{ child: ChildProcess; pid: number; port: number }> {
  const dir = await mkdtemp(path.join(tmpdir(), "redis-"));
  const port = (await freePorts(1))[0]!;
  const args = ["--port", `${port}`, "--bind", "127.0.0.1", "--dir", dir, ...flags];
  if (primary !== undefined) args.push("--replicaof", "127.0.0.1", `${primary.port}`);
  const child = startProcess(["redis-server", ...args]);
  await (await retry(() => RedisClient.open(port))).close();
  return { child, pid: child.pid!, port };
}

interface Waiting {
  readonly resolve: (reply: string) => void;
  readonly reject: (error: Error) => void;
}

/** Number of completed calls at which the pending list is compacted. */
const maxCompleted = 4096;
const lineEnd = Buffer.from("\r\n");

/** A pipelining RESP client. Commands issued in the same tick are sent in one write. */
export class RedisClient implements KvClient {
  readonly #socket: Socket;
  readonly #waiting: Waiting[] = [];
  #completed = 0;
  #output: Uint8Array[] = [];
  #input: Buffer = Buffer.alloc(0);

  private constructor(socket: Socket) {
    this.#socket = socket;
    socket.on("data", (chunk) => this.#read(chunk));
    socket.on("close", () => {
      for (const { reject } of this.#waiting.splice(this.#completed))
        reject(new Error("Redis closed the connection"));
    });
  }

  static async open(port: number): Promise<RedisClient> {
    const socket = connect({ port, host: "127.0.0.1", noDelay: true });
    await once(socket, "connect");
    socket.on("error", () => undefined);
    return new RedisClient(socket);
  }

  put(key: string, value: Uint8Array): Promise<unknown> {
    const head = `*3\r\n$3\r\nSET\r\n$${key.length}\r\n${key}\r\n$${value.length}\r\n`;
    return this.#send(Buffer.from(head), value, lineEnd);
  }

  get(key: string): Promise<unknown> {
    return this.#send(Buffer.from(`*2\r\n$3\r\nGET\r\n$${key.length}\r\n${key}\r\n`));
  }

  async close(): Promise<void> {
    this.#socket.destroy();
  }

  #send(...parts: Uint8Array[]): Promise<string> {
    if (this.#output.length === 0) setImmediate(this.#flush);
    this.#output.push(...parts);
    return new Promise((resolve, reject) => this.#waiting.push({ resolve, reject }));
  }

  readonly #flush = (): void => {
    const parts = this.#output;
    this.#output = [];
    this.#socket.write(Buffer.concat(parts));
  };

  /** Reads simple strings, errors and bulk strings, which are the replies of SET and GET. */
  #read(chunk: Buffer): void {
    this.#input = this.#input.length === 0 ? chunk : Buffer.concat([this.#input, chunk]);
    let at = 0;
    for (;;) {
      const end = this.#input.indexOf(lineEnd, at);
      if (end < 0) break;
      const line = this.#input.toString("latin1", at, end);
      let next = end + lineEnd.length;
      if (line.startsWith("$") && line !== "$-1") next += Number(line.slice(1)) + lineEnd.length;
      if (next > this.#input.length) break;
      this.#complete(line);
      at = next;
    }
    this.#input = this.#input.subarray(at);
  }

  #complete(line: string): void {
    const { resolve, reject } = this.#waiting[this.#completed++]!;
    if (line.startsWith("-")) reject(new Error(line));
    else resolve(line);
    if (this.#completed < maxCompleted) return;
    this.#waiting.splice(0, this.#completed);
    this.#completed = 0;
  }
}
