import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { expect, test } from "vitest";
import { RateLimitStore } from "../../../clerk/adapters/expressRateLimit.js";
import { ClerkStore } from "../../../clerk/adapters/expressSession.js";
import { KeyvClerk } from "../../../clerk/adapters/keyv.js";
import { text } from "../../../clerk/index.js";
import { startCluster } from "../recipes/support.js";

test.each([RateLimitStore, ClerkStore, KeyvClerk])(
  "$name rejects a prefix that ends in a letter or digit",
  async (Adapter) => {
    const clerk = (await startCluster()).clerk();
    for (const prefix of ["app", "tenant/9", "кэш"])
      expect(() => new Adapter(clerk, { prefix })).toThrow("separator");
  },
);

test("a prefix as bytes is used as it is", async () => {
  const clerk = (await startCluster()).clerk();
  const options = { prefix: new TextEncoder().encode("app") };
  const [limiter, sessions] = [new RateLimitStore(clerk, options), new ClerkStore(clerk, options)];
  await limiter.increment("client");
  await promisify(sessions.set.bind(sessions))("id", { cookie: {} } as SessionData);
  await new KeyvClerk(clerk, options).set("key", "1");
  const keys = (await clerk.list().toArray()).map(({ key }) => key);
  expect(keys).toEqual(["app/key", "appclient", "appid"]);
  expect(limiter.prefix).toBe("app");
});

test.each([ClerkStore, KeyvClerk])(
  "$name rejects a view with the application's own codec",
  async (Adapter) => {
    const clerk = (await startCluster()).clerk();
    const view = clerk.withCodec({ encode: btoa, decode: (it) => atob(it.toString()) });
    expect(() => new Adapter(view.namespace("app/"))).toThrow("withCodec(text)");
    for (const plain of [view.withCodec(text), clerk.json("app/")])
      expect(new Adapter(plain)).toBeInstanceOf(Adapter);
  },
);
