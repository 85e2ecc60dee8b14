import { connect, createServer, type Socket } from "node:net";
import { describe, expect, test } from "vitest";
import { MprpcController, type CallOptions, type MprpcChannel } from "../../../rpc/index.js";
import { callUnary } from "../../../rpc/stub.js";
import { kvServerRpcMethods } from "../../support/kvServerRpc.js";
import { listenOnLoopback } from "../../support/listen.js";
import { closeLater, openChannel, startProvider, until } from "../support.js";

/** A large request may still be in transit when its call ends, and the application has long reused its buffer. */

const valueBytes = 4 << 20;
const reused = 0xff;

const putAppendMethod = kvServerRpcMethods.PutAppend;

/** Starts a provider behind a pausable link, and records the fill byte of each received value. */
async function startBehindLink() {
  const { port, service } = await startProvider();
  const values: (number | "a mixture")[] = [];
  service.put = ({ Value }) => {
    const same = Buffer.from(Value).equals(Buffer.alloc(Value.length, Value[0]));
    values.push(same ? Value[0]! : "a mixture");
    return {};
  };
  const links: Socket[] = [];
  let standing = false;
  const server = createServer((near) => {
    links.push(near);
    const far = connect({ host: "127.0.0.1", port });
    for (const socket of [near, far]) socket.on("error", () => {});
    near.on("data", (chunk: Buffer) => far.write(chunk));
    near.on("close", () => far.end());
    far.on("data", (chunk: Buffer) => near.write(chunk));
    far.on("close", () => near.destroy());
    if (standing) near.pause();
  });
  closeLater(() => server.close());
  const channel = openChannel(await listenOnLoopback(server));
  await callUnary(channel, kvServerRpcMethods.Get, {});
  return {
    channel,
    values,
    stand: () => {
      standing = true;
      links.forEach((link) => link.pause());
    },
    goOn: () => {
      standing = false;
      links.forEach((link) => link.resume());
    },
  };
}

/** Puts a value filled with `fill`, and overwrites its buffer as soon as the call has started. */
async function putAndReuse(
  channel: MprpcChannel,
  fill: number,
  options: CallOptions,
): Promise<string> {
  const value = new Uint8Array(valueBytes).fill(fill);
  const controller = new MprpcController(options);
  const call = callUnary(channel, putAppendMethod, { Value: value }, controller);
  value.fill(reused);
  await call.catch(() => {});
  return controller.failed() ? controller.error().code : "OK";
}

const fills = [1, 2, 3, 4, 5, 6, 7, 8];

describe("a server that temporarily stops reading", () => {
  test.each<[string, string, () => CallOptions]>([
    ["pass their deadline", "DEADLINE_EXCEEDED", () => ({ timeoutMs: 200 })],
    ["are canceled", "CANCELLED", () => ({ signal: AbortSignal.timeout(200) })],
  ])("never receives a partly overwritten value when calls %s", async (_name, code, options) => {
    const { channel, values, stand, goOn } = await startBehindLink();
    stand();
    const provided = options();
    const ended = await Promise.all(fills.map((fill) => putAndReuse(channel, fill, provided)));
    expect(ended).toEqual(fills.map(() => code));
    goOn();
    expect(await putAndReuse(channel, 9, {})).toBe("OK");
    expect(values).toContain(9);
    expect(values.filter((value) => value === "a mixture" || value === reused)).toEqual([]);
  });

  test("serves the calls queued behind one that timed out", async () => {
    const { channel, values, stand, goOn } = await startBehindLink();
    stand();
    const overdue = putAndReuse(channel, 1, { timeoutMs: 200 });
    const waiting = [2, 3].map((fill) => putAndReuse(channel, fill, {}));
    expect(await overdue).toBe("DEADLINE_EXCEEDED");
    goOn();
    expect(await Promise.all(waiting)).toEqual(["OK", "OK"]);
    expect(values.filter((value) => value !== 1)).toEqual([2, 3]);
  });

  test("receives the original value of a one-way call, even though its buffer was modified", async () => {
    const { channel, values, stand, goOn } = await startBehindLink();
    stand();
    for (const fill of [1, 2]) {
      const value = new Uint8Array(valueBytes).fill(fill);
      channel.notify(putAppendMethod, { Value: value });
      value.fill(reused);
    }
    goOn();
    await until(() => values.length === 2, "both values");
    expect(new Set(values)).toEqual(new Set([1, 2]));
  });
});
