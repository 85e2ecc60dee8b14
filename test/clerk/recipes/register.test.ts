import { expect, onTestFinished, test, vi } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { Namespace } from "../../../clerk/namespace.js";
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

test("a superseded registration neither attaches nor deletes its successor's key", async () => {
  const clerk = (await startCluster()).clerk();
  const watch = vi.spyOn(Namespace.prototype, "watch");
  onTestFinished(() => watch.mockRestore());
  let handled = 0;
  watch.mockImplementationOnce(function (this: Namespace, key, options) {
    return this.watch(key, { ...options, onProgress: (revision) => (handled = revision) });
  });
  const older = await register(clerk, "me", "older");
  // This successor is slow to attach its key again.
  for (const options of [{ lease: await clerk.lease() }, {}]) {
    const { revision } = await clerk.put("me", "newer", options);
    await eventually("the event", async () => handled >= revision);
  }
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
  const clerk = (await startCluster()).clerk();
  // The first lease outlives its revocation, as it does if that request is lost.
  const first = await clerk.lease();
  vi.spyOn(first, "revoke").mockResolvedValue();
  vi.spyOn(clerk, "lease").mockResolvedValueOnce(first);
  const watch = vi.spyOn(Namespace.prototype, "watch");
  onTestFinished(() => watch.mockRestore());
  const restarted = new Promise((onProgress) => {
    watch.mockImplementationOnce(() => {
      throw new Error("the watch has failed");
    });
    watch.mockImplementationOnce(function (this: Namespace, key, options) {
      return this.watch(key, { ...options, onProgress });
    });
  });
  await register(clerk, "me", "here", { onError() {} });
  await restarted;
  await clerk.put("me", "changed");
  await eventually("the lease", async () => (await clerk.getEntry("me"))?.lease);
  expect(await clerk.get("me")).toBe("changed");
});
