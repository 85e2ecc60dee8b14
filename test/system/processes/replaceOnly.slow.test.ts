import { expect, test } from "vitest";
import { startProcesses } from "../../support/fixtures.js";

test("watching, locking and idle Clerks follow when their only node is replaced", async () => {
  const cluster = await startProcesses(1);
  const [idle, watcher, holder, waiter] = [
    cluster.clerk(),
    cluster.clerk(),
    cluster.clerk(),
    cluster.clerk(),
  ];
  await idle.touch("flag", 1);
  const events = watcher.watch("flag", { initial: true });
  await events.next();
  const event = events.next();
  const held = await holder.lock("l", { ttlMs: 600_000 });
  const awaited = waiter.lock("l", { ttlMs: 600_000 });

  const old = cluster.processes.get(0)!;
  await cluster.join(1, ["--replace", "0"]);
  expect(await old.exited).toEqual({ code: 78, signal: null });

  await idle.put("flag", "on");
  expect((await event).value).toMatchObject({ type: "put", key: "flag" });
  await held.release();
  expect((await awaited).token).toBeGreaterThan(held.token);
});
