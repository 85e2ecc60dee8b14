import { spawn, type ChildProcess } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { createInterface } from "node:readline";
import { afterAll, beforeAll, expect, test } from "vitest";
import { MprpcChannel } from "../../../rpc/index.js";
import { Health_Stub } from "../../../rpc/services/index.js";
import { frame } from "../../rpc/wireFrames.js";
import { closeLater } from "../../support/cleanup.js";
import { eventually } from "../../support/eventually.js";
import { hasProc } from "../../support/tools.js";

/** The server disconnects misbehaving clients and bounds the memory they consume. */

const KiB = 1 << 10;
const MiB = 1 << 20;
/** Kept small, because the frame timeout grows with the request size. */
const maxRequestBytes = 64 * KiB;
const dist = new URL("../../../dist/", import.meta.url).href;

/** All tests share one server, so that leaks accumulate and are detected. */
let child: ChildProcess;
let port: number;

beforeAll(async () => {
  ({ child, port } = await startProvider());
});
afterAll(() => child.kill("SIGKILL"));

const script = `
  const { RpcProvider } = await import(process.argv[1] + "rpc/index.js");
  const { HealthService } = await import(process.argv[1] + "rpc/services/index.js");
  const limits = {
    maxRequestBytes: ${maxRequestBytes},
    frameTimeoutMs: 400,
    slowReaderTimeoutMs: 400,
    maxOutputBytes: 65_536,
  };
  const provider = new RpcProvider(limits);
  provider.notifyService(new HealthService());
  console.log((await provider.run("127.0.0.1", 0)).port);
`;

async function startProvider(): Promise<{ child: ChildProcess; port: number }> {
  const args = ["--input-type=module", "-e", script, dist];
  const provider = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
  const [line] = (await once(createInterface(provider.stdout), "line")) as [string];
  return { child: provider, port: Number(line) };
}

function residentBytes({ pid }: ChildProcess): number {
  const [, kilobytes] = /VmRSS:\s+(\d+)/.exec(readFileSync(`/proc/${pid}/status`, "utf8"))!;
  return Number(kilobytes) * 1024;
}

const names = { service_name: Buffer.from("Health"), method_name: Buffer.from("Check") };
const request = frame({ ...names, call_id: 1 });
/** A request header that declares 4 GiB of arguments, without the payload. */
const huge = frame({ ...names, call_id: 1, args_size: 0xffff_ffff });
const large = frame({ ...names, call_id: 1, args_size: maxRequestBytes });
const small = frame({ ...names, call_id: 1, args_size: 10_000 });

/** Each call yields a 1,000-character error; together the replies overflow the socket buffers. */
const unknown = frame({ service_name: Buffer.alloc(1_000, "x"), call_id: 1 });
const wordy = Buffer.alloc(10_000 * unknown.length, unknown);

const drip = (socket: Socket): void => {
  socket.write(small);
  const timer = setInterval(() => socket.write(Buffer.of(0)), 50);
  socket.on("close", () => clearInterval(timer));
};
const misdeeds: [string, (socket: Socket) => void][] = [
  ["random bytes", (socket) => socket.write(Buffer.concat([Buffer.of(0x30), randomBytes(1_000)]))],
  ["a 4 GiB header", (socket) => socket.write(Buffer.from("ffffffff0f", "hex"))],
  ["HTTP", (socket) => socket.write("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")],
  ["half a header", (socket) => socket.write(request.subarray(0, 5))],
  ["a request sent one byte at a time", drip],
  ["a truncated 4 GiB payload", (socket) => feed(socket, [huge, Buffer.alloc(maxRequestBytes)])],
  ["most of a large request", (socket) => feed(socket, [large, Buffer.alloc(maxRequestBytes - 1)])],
  ["calls whose replies are never read", (socket) => feed(socket.pause(), [wordy, wordy])],
];

function feed(socket: Socket, parts: readonly Buffer[]): void {
  for (const part of parts) socket.write(part);
}

test.runIf(hasProc).each(misdeeds)(
  "%s: disconnects ten such clients and keeps serving the others",
  async (_name, misbehave) => {
    const channel = new MprpcChannel({ host: "127.0.0.1", port });
    closeLater(() => channel.close());
    const health = new Health_Stub(channel);
    await health.Check({});
    const before = residentBytes(child);
    let gone = 0;
    for (let caller = 0; caller < 10; caller++) {
      const socket = connect({ host: "127.0.0.1", port });
      closeLater(() => socket.destroy());
      socket.on("error", () => {});
      socket.on("close", () => gone++);
      misbehave(socket);
    }
    let most = 0;
    await eventually("all clients to be disconnected", async () => {
      await health.Check({});
      most = Math.max(most, residentBytes(child));
      return gone === 10;
    });
    // Partial requests are garbage-collected only after a delay.
    expect(most - before).toBeLessThan(128 * MiB);
  },
);
