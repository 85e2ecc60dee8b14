import { expect, test } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { register } from "../../../clerk/recipes/index.js";
import { eventually } from "../../support/eventually.js";
import { connectFragile, startCluster } from "./support.js";

const day = 86_400_000;
const writes: [name: string, write: (clerk: Clerk) => Promise<unknown>, stored: string][] = [
  ["a put", (clerk) => clerk.put("me", " 2"), " 2"],
  ["a put that the codec rejects", (clerk) => clerk.put("me", "{"), "{"],
  ["a put with a TTL", (clerk) => clerk.put("me", "2", { ttlMs: day }), "2"],
  ["a touch", (clerk) => clerk.touch("me", day), "1"],
];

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
  for (let count = 0; count < 20; count++) await clerk.put("elsewhere", "");
  await older.stop();
  expect(await clerk.getEntry("me")).toMatchObject({ value: "newer", version: 2 });
});
