import { connect, type Socket } from "node:net";
import { beforeEach, describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { frame } from "../../rpc/wireFrames.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import { PutAppendArgsCodec, PutAppendReplyCodec } from "../../support/kvServerRpc.js";
import type { ProcessCluster } from "../../support/processCluster.js";

/** Protocol v1 clerks over raw sockets. They number their requests from 1. */

const sharedId = Buffer.from("171463691516816927778469308861804289383");

/** Retries each request on the next node until one replies OK. */
class V1Clerk {
  readonly #ports: readonly number[];
  readonly #sockets: (Socket | null)[];
  readonly #clientId: Buffer;
  #node = 0;
  #requestId = 0;
  #last: Buffer = Buffer.alloc(0);

  constructor(ports: readonly number[], clientId = sharedId) {
    this.#clientId = clientId;
    this.#ports = ports;
    this.#sockets = ports.map(() => null);
  }

  async append(value: string): Promise<void> {
    const writer = new ByteWriter();
    PutAppendArgsCodec.encode(
      {
        Key: Buffer.from("log"),
        Value: Buffer.from(value),
        Op: Buffer.from("Append"),
        ClientId: this.#clientId,
        RequestId: ++this.#requestId,
      },
      writer,
    );
    this.#last = frame(
      { service_name: Buffer.from("kvServerRpc"), method_name: Buffer.from("PutAppend") },
      writer.finish(),
    );
    await this.resend();
  }

  /** Resends the last request, as after a lost reply. */
  async resend(): Promise<void> {
    await eventually("OK", async () => (await this.#request()) === "OK");
  }

  lose(): void {
    this.#sockets[this.#node]?.resetAndDestroy();
    this.#sockets[this.#node] = null;
  }

  /** Closes all connections with a FIN, as the kernel does on process exit. */
  exit(): void {
    for (const socket of this.#sockets) socket?.end();
  }

  async #request(): Promise<string> {
    if (this.#sockets[this.#node]?.destroyed === true) this.#sockets[this.#node] = null;
    const socket = (this.#sockets[this.#node] ??= connect(this.#ports[this.#node]!, "127.0.0.1"));
    const reply = await new Promise<Buffer | null>((resolve) => {
      socket.once("data", resolve);
      socket.once("error", () => resolve(null));
      socket.once("close", () => resolve(null));
      socket.write(this.#last);
    });
    socket.removeAllListeners();
    socket.on("error", () => {});
    const err = reply === null ? "" : Buffer.from(PutAppendReplyCodec.decode(reply).Err).toString();
    if (reply === null) this.lose();
    if (err !== "OK") this.#node = (this.#node + 1) % this.#ports.length;
    return err;
  }
}

let cluster: ProcessCluster;
let clerk: Clerk;

beforeEach(async () => {
  cluster = await startProcesses(3);
  clerk = cluster.client;
  await cluster.leader();
});

async function statuses() {
  return (await clerk.status({ timeoutMs: 500 })).map(({ status }) => status);
}

describe("protocol v1 clerks", () => {
  it("are served from their first write, both sequentially and concurrently", async () => {
    for (let process = 0; process < 2; process++) {
      const client = new V1Clerk(cluster.ports);
      for (const value of ["a;", "b;"]) await client.append(value);
      client.exit();
    }
    // Each session was closed along with its client's connections.
    await eventually("all sessions to close", async () =>
      (await statuses()).every((status) => (status?.sessions ?? 0) === 0),
    );
    const pair = [new V1Clerk(cluster.ports), new V1Clerk(cluster.ports)];
    for (const value of ["c;", "d;"]) await Promise.all(pair.map((client) => client.append(value)));
    for (const client of pair) client.exit();
    expect(await clerk.get("log")).toBe("a;b;a;b;c;c;d;d;");
  });

  it("with unique IDs can retry a write on another connection or leader without it being applied twice", async () => {
    const one = new V1Clerk(cluster.ports, Buffer.from("one"));
    const other = new V1Clerk(cluster.ports, Buffer.from("other"));
    await one.append("a;");
    await other.append("b;");
    one.lose();
    await one.resend();
    await cluster.stop(await cluster.leader(), "SIGKILL");
    await other.resend();
    await one.resend();
    await one.append("c;");
    await other.append("d;");
    expect(await clerk.get("log")).toBe("a;b;c;d;");
    for (const client of [one, other]) client.exit();
  });
});
