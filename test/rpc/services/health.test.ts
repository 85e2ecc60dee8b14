import { beforeEach, expect, test } from "vitest";
import type { RpcProvider, MessageStream } from "../../../rpc/index.js";
import { Health_Stub, HealthService, ServingStatus } from "../../../rpc/services/index.js";
import { serve } from "../support.js";

let health: HealthService;
let provider: RpcProvider;
let stub: Health_Stub;

beforeEach(async () => {
  health = new HealthService();
  const running = await serve([health]);
  provider = running.provider;
  stub = new Health_Stub(running.channel);
});

async function nextOf<T extends { status: number }>(stream: MessageStream<T>): Promise<unknown> {
  const { value } = await stream.next();
  return value?.status;
}

test("a server is SERVING from the start; an unknown service is NOT_FOUND", async () => {
  expect(await stub.Check({})).toMatchObject({ status: ServingStatus.SERVING });
  await expect(stub.Check({ service: "shop" })).rejects.toMatchObject({ code: "NOT_FOUND" });
  health.setStatus("shop", ServingStatus.NOT_SERVING);
  expect(await stub.Check({ service: "shop" })).toMatchObject({
    status: ServingStatus.NOT_SERVING,
  });
});

test("Watch sends the current status immediately, and each change once", async () => {
  const watch = stub.Watch({ service: "shop" });
  expect(await nextOf(watch)).toBe(ServingStatus.SERVICE_UNKNOWN);
  health.setStatus("other", ServingStatus.SERVING);
  health.setStatus("shop", ServingStatus.SERVING);
  expect(await nextOf(watch)).toBe(ServingStatus.SERVING);
  health.setStatus("shop", ServingStatus.SERVING);
  health.setStatus("shop", ServingStatus.NOT_SERVING);
  expect(await nextOf(watch)).toBe(ServingStatus.NOT_SERVING);
  await watch.return();
  // The handler must have finished, or `close` would wait for it.
  await provider.close(60_000);
});

test("shutdown is sent to watchers, is final, and ends the streams so that the provider can close", async () => {
  const watch = stub.Watch({});
  expect(await nextOf(watch)).toBe(ServingStatus.SERVING);
  health.shutdown();
  health.setStatus("", ServingStatus.SERVING);
  expect(await nextOf(watch)).toBe(ServingStatus.NOT_SERVING);
  expect(await watch.next()).toEqual({ value: undefined, done: true });
  await provider.close(60_000);
});
