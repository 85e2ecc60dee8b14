import { setTimeout as sleep } from "node:timers/promises";
import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { register } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { collectErrors, connectFragile, startCluster } from "./support.js";

const day = 86_400_000;
const writes: [name: string, write: (clerk: Clerk) => Promise<unknown>, stored: string][] = [
  ["a put", (clerk) => clerk.put("me", " 2"), " 2"],
  ["a put that the codec rejects", (clerk) => clerk.put("me", "{"), "{"],
  ["a put with a TTL", (clerk) => clerk.put("me", "2", { ttlMs: day }), "2"],
  ["a touch", (clerk) => clerk.touch("me", day), "1"],
];

/** Gives a registration of this Clerk many round trips in which to react to what has happened so far. */
async function settle(clerk: Clerk): Promise<void> {
  for (let count = 0; count < 20; count++) await clerk.put("elsewhere", "", { timeoutMs: 30_000 });
}

test.each(writes)(
  "after %s, a key keeps its value and dies with its process",
  async (_, write, stored) => {
    const cluster = await startCluster();
    const [fragile, clerk] = [await connectFragile(cluster), cluster.clerk()];
    await register(fragile.clerk.json(""), "me", 1, { onError() {} });
    await write(clerk);
    await eventually("the lease", async () => (await clerk.getEntry("me"))?.lease);
    expect(await clerk.get("me")).toBe(stored);
    fragile.cut();
    await cluster.advanceTime(60_000);
    expect(await clerk.has("me")).toBe(false);
  },
);

test.each(writes)("%s just before a stop or a close leaves no key", async (_, write) => {
  const cluster = await startCluster();
  const observer = cluster.clerk();
  for (const ending of ["stop", "close"]) {
    const clerk = cluster.clerk();
    const task = await register(clerk, "me", "1");
    await Promise.all([write(clerk), ending === "stop" ? task.stop() : clerk.close()]);
    expect(await observer.has("me")).toBe(false);
  }
});

test("attaching a key again never undoes a later write", async () => {
  const clerk = (await startCluster()).clerk();
  await register(clerk, "me", "0");
  await Promise.all([clerk.put("me", "outdated"), clerk.put("me", "latest")]);
  await eventually("the lease", async () => (await clerk.getEntry("me"))?.lease);
  expect(await clerk.getEntry("me")).toMatchObject({ value: "latest", version: 4 });
});

test("two registrations of one key don't fight over it", async () => {
  const clerk = (await startCluster()).clerk();
  const older = await register(clerk, "me", "older");
  await register(clerk, "me", "newer");
  await settle(clerk);
  await older.stop();
  expect(await clerk.getEntry("me")).toMatchObject({ value: "newer", version: 2 });
});

test("a superseded registration neither attaches nor deletes its successor's key", async () => {
  const clerk = (await startCluster()).clerk();
  const older = await register(clerk, "me", "older");
  await settle(clerk);
  await clerk.put("me", "newer", { lease: await clerk.lease() });
  // This successor is slow to attach its key again.
  await clerk.put("me", "newer");
  await settle(clerk);
  await older.stop();
  expect(await clerk.getEntry("me")).toMatchObject({ value: "newer", lease: undefined });
});

test("a registration holds its key again once its successor has stopped", async () => {
  const clerk = (await startCluster()).clerk();
  await register(clerk, "me", "older");
  await (await register(clerk, "me", "newer")).stop();
  await eventually("the key", () => clerk.has("me"));
  await clerk.put("me", "changed");
  await eventually("the lease", async () => (await clerk.getEntry("me"))?.lease);
  expect(await clerk.get("me")).toBe("changed");
});

test("a registration is not superseded by its own previous lease", async () => {
  const cluster = await startCluster();
  const [fragile, clerk] = [await connectFragile(cluster, { timeoutMs: 300 }), cluster.clerk()];
  let isFailing = false;
  // The connection breaks during a repair, so the registration's first lease outlives its revocation.
  const namespace = fragile.clerk.withCodec({
    encode(value: string) {
      if (isFailing) fragile.cut();
      return value;
    },
    decode: String,
  });
  const { errors, onError } = collectErrors();
  await register(namespace, "me", "here", { onError, ttlMs: 600_000, timeoutMs: 30_000 });
  const { lease } = (await clerk.getEntry("me"))!;
  isFailing = true;
  await clerk.delete("me");
  await eventually("the failed repair", async () => errors.length > 0);
  isFailing = false;
  // A write that has timed out may still be applied.
  await clerk.put("me", "here", { lease });
  // This timer outlasts the registration's first backoff.
  await sleep(250);
  fragile.heal();
  await settle(fragile.clerk);
  await clerk.put("me", "changed");
  await eventually("the lease", async () => (await clerk.getEntry("me"))?.lease);
  expect(await clerk.get("me")).toBe("changed");
});
