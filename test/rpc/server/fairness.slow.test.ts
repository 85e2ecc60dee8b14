import { expect, test } from "vitest";
import type { RpcProvider } from "../../../rpc/rpcProvider.js";
import { maxRequestsPerTick } from "../../../rpc/server/serverConnection.js";
import { bytes } from "../../support/bytes.js";
import {
  rawClient,
  type RawSocket,
  settled,
  startProvider,
  TestService,
  text,
  until,
} from "../support.js";
import { trackMaxPerTick, busyWait } from "../ticks.js";
import { getFrame } from "../wireFrames.js";

const get = (callId: number, key: string): Buffer => getFrame(callId, { Key: bytes(key) });

test("a burst of requests from one client is spread over several ticks, and all are served", async () => {
  const { service, port } = await startProvider({ maxCallsInFlight: 100_000 });
  const keys: string[] = [];
  service.get = ({ Key }) => {
    keys.push(text(Key));
    return { Err: bytes("OK") };
  };
  const client = await rawClient(port);
  const total = 20 * maxRequestsPerTick;
  const requests = Buffer.concat(Array.from({ length: total }, (_, i) => get(i + 1, `k${i}`)));
  const largest = trackMaxPerTick(() => keys.length);
  client.send(requests);
  await until(() => keys.length === total, "all requests were executed");
  expect(keys).toEqual(Array.from({ length: total }, (_, i) => `k${i}`));
  // The remainder of one tick's budget may run just before the next tick.
  expect(largest()).toBeLessThanOrEqual(2 * maxRequestsPerTick);
});

test("while maxCallsInFlight is reached, the provider reads no more than one chunk", async () => {
  const { service, port } = await startProvider({ maxCallsInFlight: 1 });
  let run = 0;
  service.get = async () => {
    run++;
    await new Promise((resolve) => setImmediate(resolve));
    return { Err: bytes("OK") };
  };
  const client = await rawClient(port);
  const request = get(1, "k".repeat(300));
  const requests = Buffer.alloc(80_000 * request.length, request);
  client.send(requests);
  await until(() => run >= 1_000, "a thousand requests were executed");
  // The rest stays queued at the client, except for a few MiB in the kernel's buffers.
  expect(client.socket.writableLength).toBeGreaterThan(requests.length / 2);
});

test("maxRequestBytesInFlight limits the concurrent requests of one connection", async () => {
  class SharedQueue extends TestService {
    readonly maxRequestBytesInFlight = 10_000;
  }
  const { service, port } = await startProvider({}, 0, new SharedQueue());
  const waiting: { readonly key: string; readonly response: () => void }[] = [];
  service.get = ({ Key }) =>
    new Promise((resolve) => {
      waiting.push({
        key: text(Key.subarray(0, 2)),
        response: () => resolve({ Err: bytes("OK") }),
      });
    });
  const keys = (): string => waiting.map(({ key }) => key).join(" ");
  const [greedy, modest] = [await rawClient(port), await rawClient(port)];
  const sizes = [4_000, 4_000, 4_000, 50_000, 100, 100];
  greedy.send(Buffer.concat(sizes.map((size, i) => get(i + 1, `g${i}`.padEnd(size)))));
  await until(() => waiting.length === 2, "two requests fit");
  await settled();
  expect(keys()).toBe("g0 g1");
  modest.send(get(1, "m0"));
  await until(() => waiting.length === 3, "the other connection is served");
  expect(keys()).toBe("g0 g1 m0");
  waiting[0]!.response();
  await until(() => waiting.length === 4, "the next request starts when another has completed");
  waiting[1]!.response();
  await settled();
  expect(keys()).toBe("g0 g1 m0 g2");
  waiting[3]!.response();
  await until(() => waiting.length === 5, "a request over the limit runs alone");
  await settled();
  expect(keys()).toBe("g0 g1 m0 g2 g3");
  waiting[4]!.response();
  await until(() => waiting.length === 7, "small requests run concurrently again");
  expect(keys()).toBe("g0 g1 m0 g2 g3 g4 g5");
});

/** Opens connections and waits until they are accepted, so that the server can read from all of them in one tick. */
async function manyClients(port: number, provider: RpcProvider): Promise<RawSocket[]> {
  const clients = await Promise.all(Array.from({ length: 40 }, () => rawClient(port)));
  await until(() => provider.connections === clients.length, "all connections were accepted");
  return clients;
}

const burstRequests = 100;
const burst = Buffer.concat(Array.from({ length: burstRequests }, (_, i) => get(i + 1, "k")));

test("many concurrent clients don't block the event loop, and all their requests are executed", async () => {
  const { service, port, provider } = await startProvider();
  let run = 0;
  service.get = () => {
    run++;
    busyWait();
    return { Err: bytes("OK") };
  };
  const clients = await manyClients(port, provider);
  const largest = trackMaxPerTick(() => run);
  for (const client of clients) client.send(burst);
  await until(() => run === burstRequests * clients.length, "all requests were executed");
  expect(largest()).toBeLessThanOrEqual(run / 5);
});

test("all providers of a thread share one budget", async () => {
  let run = 0;
  const clients = [];
  for (let i = 0; i < 40; i++) {
    const { service, port, provider } = await startProvider();
    service.get = () => {
      run++;
      busyWait();
      return { Err: bytes("OK") };
    };
    clients.push(await rawClient(port));
    await until(() => provider.connections === 1, "the connection was accepted");
  }
  const largest = trackMaxPerTick(() => run);
  for (const client of clients) client.send(burst);
  await until(() => run === burstRequests * clients.length, "all requests were executed");
  expect(largest()).toBeLessThanOrEqual(run / 5);
});

test("when many clients disconnect together, their calls are canceled over several ticks", async () => {
  const { service, port, provider } = await startProvider();
  let [run, cancelled] = [0, 0];
  service.get = (_request, controller) =>
    new Promise((resolve) => {
      run++;
      controller.notifyOnCancel(() => {
        cancelled++;
        busyWait();
        resolve({});
      });
    });
  const clients = await manyClients(port, provider);
  for (const client of clients) client.send(burst);
  await until(() => run === burstRequests * clients.length, "all requests are running");
  const largest = trackMaxPerTick(() => cancelled);
  for (const client of clients) client.socket.destroy();
  await until(() => cancelled === run, "all calls were cancelled");
  expect(largest()).toBeLessThanOrEqual(run / 5);
  await until(() => provider.connections === 0, "all connections are closed");
});
