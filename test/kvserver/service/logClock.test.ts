import { expect, test } from "vitest";
import { LogClock } from "../../../kvserver/service/logClock.js";
import { eventually } from "../../support/eventually.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { open, save } from "../../raft/persister/support.js";
import { createCommand } from "../commands.js";
import { TestServer } from "../testServer.js";

test("continues from the last time in the log", () => {
  let now = 5_000.4;
  const clock = new LogClock(() => now);
  clock.lead(100);
  expect(clock.timeMs).toBe(100);
  now += 50.5;
  expect(clock.timeMs).toBe(150);
});

test("advances with entries applied after the election, and never goes back", () => {
  let now = 0;
  const clock = new LogClock(() => now);
  // The node is elected before it has loaded its snapshot.
  clock.lead(0);
  now += 10;
  clock.reached(86_400_000);
  expect(clock.timeMs).toBe(86_400_000);
  now += 5;
  clock.reached(86_400_001);
  clock.reached(7);
  expect(clock.timeMs).toBe(86_400_005);
});

test("does not advance on a non-leader, regardless of the wall clock", () => {
  let now = 86_400_000;
  const clock = new LogClock(() => now);
  clock.reached(100);
  expect(clock.timeMs).toBe(100);
  clock.lead(200);
  now += 50;
  clock.follow();
  now += 86_400_000;
  clock.reached(260);
  expect(clock.timeMs).toBe(260);
});

test("a follower estimates the time, so that it can report remaining TTLs", () => {
  let now = 1_000;
  const clock = new LogClock(() => now);
  clock.reached(100);
  now += 50.5;
  expect(clock.estimateMs).toBe(150);
  clock.reached(160);
  expect(clock.estimateMs).toBe(160);
});

test("a node elected before applying its log continues from that log's time", async () => {
  const dayMs = 86_400_000;
  const disk = new MemoryDisk();
  const before = await open(disk);
  const entries = [{ index: 1, term: 1, command: createCommand({ logTimeMs: dayMs }) }];
  await save(before, { hardState: { term: 1, votedFor: 0 }, entries });
  await before.close();
  const server = new TestServer(await open(disk));
  let logTimeMs = 0;
  server.kvServer.onApplied = (_, machine) => {
    logTimeMs = machine.logTimeMs;
  };
  await eventually("the log time to advance", async () => {
    await server.putAppend({ Key: "x" });
    return logTimeMs > dayMs;
  });
  // The clock must advance by milliseconds, not by another day.
  expect(logTimeMs).toBeLessThan(2 * dayMs);
  await server.stop();
});
