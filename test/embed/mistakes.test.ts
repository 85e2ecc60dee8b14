import { expect, test } from "vitest";
import { RateLimitStore } from "../../clerk/adapters/expressRateLimit.js";
import { ClerkStore } from "../../clerk/adapters/expressSession.js";
import { KeyvClerk } from "../../clerk/adapters/keyv.js";
import { Metadata, MprpcController } from "../../rpc/index.js";
import { tempDir } from "../support/tempDir.js";
import { start } from "./instances.js";

test("an argument that would be ignored is rejected, with advice", async () => {
  const node = await start({ dataDir: tempDir() });
  const { clerk } = node;
  const options = [{ ttlMs: 5 }] as unknown as [];
  expect(() => node.ready(...options)).toThrow("Promise.race");
  expect(() => clerk.namespace("a/", ...options)).toThrow("to each call");
  await expect(clerk.put("a", "", new Date() as never)).rejects.toThrow(/ttlMs.*not Date/);
  expect(() => new MprpcController(new Metadata() as never)).toThrow(/metadata.*not Metadata/);
  await expect(clerk.put("a", Buffer.alloc(5e6))).rejects.toThrow("maxRequestBytes");
});

test("a call whose obvious reading would be wrong is rejected", async () => {
  const { clerk } = await start({ dataDir: tempDir() });
  await clerk.put("log/1", "");
  for (const range of [
    { from: "log/", to: undefined },
    { from: undefined, to: "m" },
  ]) {
    await expect(clerk.deleteRange(range)).rejects.toThrow("is undefined");
    expect(() => clerk.transaction().deleteRange(range)).toThrow("is undefined");
    expect(await clerk.count(range)).toBe(1);
  }
  expect(await clerk.deleteRange({ from: "log/" })).toMatchObject({ count: 1 });

  const ttl = { ttlMs: 5 } as never;
  await expect(clerk.add("n", 1, ttl)).rejects.toThrow("initialTtlMs");
  await expect(clerk.update("n", () => "", ttl)).rejects.toThrow("initialTtlMs");
  expect(() => clerk.transaction().add("n", 1, ttl)).toThrow("initialTtlMs");
  for (const options of [undefined, {}])
    expect(() => new RateLimitStore(clerk, options as never)).toThrow("share their counters");
});

test.each([RateLimitStore, ClerkStore, KeyvClerk])("$name requires a Clerk", (Adapter) => {
  const options = { prefix: "a/" };
  expect(() => new Adapter(undefined as never, options)).toThrow("must be a Clerk");
  expect(() => new Adapter(Promise.resolve() as never, options)).toThrow("await the promise");
});
