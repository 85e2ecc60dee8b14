/** Random sequences of the commands in docs/guides/coming-from-redis.md have the same results here and on Redis. */

import path from "node:path";
import { Redis } from "ioredis";
import { expect, onTestFinished, test } from "vitest";
import { Clerk, type ClerkError } from "../../clerk/index.js";
import { eventually } from "../support/eventually.js";
import { closeAfterTest, startNodes } from "../support/fixtures.js";
import { Prng } from "../support/prng.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { hasTool } from "../support/tools.js";

/** TTLs are compared in whole hours. */
const hourMs = 3_600_000;
const keys = ["a", "b", "user:1", "user:2", "user:é", ""];
const values = ["", "0", "7", "-3", "07", "+1", " 1", "1.5", "text", "é"];

type Command = [name: string, ours: () => Promise<unknown>, theirs: () => Promise<unknown>];

const ok = (): string => "OK";
const orNull = (value: string | undefined) => value ?? null;
const toHours = (ms = -1) => (ms < 0 ? null : Math.round(ms / hourMs));

/** Draws the arguments. The conversions of the results are the differences that the guide lists. */
function drawCommands(
  clerk: Clerk,
  redis: Redis,
  prng: Prng,
): Record<"writes" | "reads" | "ranges", Command[]> {
  const [key, other, value] = [prng.pick(keys), prng.pick(keys), prng.pick(values)];
  const ttlMs = prng.int(1, 3) * hourMs;
  const listUsers = () => clerk.list({ prefix: "user:" }, { keysOnly: true }).toArray();
  return {
    writes: [
      ["SET", () => clerk.put(key, value).then(ok), () => redis.set(key, value)],
      [
        "SET PX",
        () => clerk.put(key, value, { ttlMs }).then(ok),
        () => redis.set(key, value, "PX", ttlMs),
      ],
      [
        "SET KEEPTTL",
        () => clerk.put(key, value, { keepTtl: true }).then(ok),
        () => redis.set(key, value, "KEEPTTL"),
      ],
      [
        "SET NX",
        () => clerk.putIfAbsent(key, value),
        () => redis.set(key, value, "NX").then(Boolean),
      ],
      [
        "MSET",
        () => clerk.transaction().put(key, value).put(other, "1").commit().then(ok),
        () => redis.mset(key, value, other, "1"),
      ],
      ["APPEND", () => clerk.append(key, value).then(ok), () => redis.append(key, value).then(ok)],
      ["INCR", () => clerk.add(key, 1), () => redis.incr(key)],
      ["DECRBY", () => clerk.add(key, -5), () => redis.decrby(key, 5)],
      ["EXPIRE", () => clerk.touch(key, ttlMs), () => redis.pexpire(key, ttlMs).then(Boolean)],
      ["DEL", () => clerk.delete(key), () => redis.del(key).then(Boolean)],
    ],
    reads: [
      ["GET", () => clerk.get(key).then(orNull), () => redis.get(key)],
      [
        "MGET",
        async () => (await clerk.getMany([key, other])).map(orNull),
        () => redis.mget(key, other),
      ],
      ["EXISTS", () => clerk.has(key), () => redis.exists(key).then(Boolean)],
      [
        "PTTL",
        async () => toHours((await clerk.getEntry(key))?.ttlMs),
        () => redis.pttl(key).then(toHours),
      ],
    ],
    ranges: [
      [
        "KEYS",
        async () => (await listUsers()).map((it) => it.key),
        async () => (await redis.keys("user:*")).sort(),
      ],
      ["DBSIZE", () => clerk.count(), () => redis.dbsize()],
      ["FLUSHDB", () => clerk.deleteRange({ prefix: "" }).then(ok), () => redis.flushdb()],
    ],
  };
}

/** Starts all commands without awaiting any of them. */
async function expectSameResults(pipeline: readonly Command[]): Promise<void> {
  const checks = pipeline.map(async ([name, ours, theirs]) => {
    const [actual, expected] = await Promise.all([
      ours().catch((error: ClerkError) => error.code),
      theirs().catch((error: Error) =>
        error.message.includes("not an integer") ? "NOT_A_NUMBER" : error,
      ),
    ]);
    expect([name, actual]).toEqual([name, expected]);
  });
  await Promise.all(checks);
}

test.runIf(hasTool("redis-server"))("pipelines at a follower behave as on Redis", async () => {
  const socket = path.join(tempDir(), "socket");
  const server = new Subprocess(
    ["--port", "0", "--unixsocket", socket, "--save", ""],
    {},
    "redis-server",
  );
  await eventually("Redis to start", async () => /ready to accept/i.test(server.out));
  console.log(/Redis version=[\d.]+/.exec(server.out)?.[0]);
  const redis = new Redis(socket);
  onTestFinished(() => redis.disconnect());
  const cluster = await startNodes(3);
  const clerk = closeAfterTest(
    new Clerk([cluster.nodes[await cluster.follower()]!], { discover: false }),
  );
  const prng = new Prng(1);
  const draw = (kind: "writes" | "reads" | "ranges", maxCount: number): Command[] =>
    Array.from({ length: prng.int(0, maxCount) }, () =>
      prng.pick(drawCommands(clerk, redis, prng)[kind]),
    );
  for (let round = 0; round < 300; round++) {
    // A write may overtake an earlier read, and ranges are not ordered.
    await expectSameResults([...draw("writes", 10), ...draw("reads", 6)]);
    await expectSameResults(draw("ranges", 1));
  }
});
