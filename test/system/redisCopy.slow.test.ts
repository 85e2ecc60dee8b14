/** The script and the command of "Copying your data" in docs/guides/coming-from-redis.md, with a real Redis. */

import { readFileSync } from "node:fs";
import { writeFile } from "node:fs/promises";
import path from "node:path";
import { Cluster, Redis } from "ioredis";
import { describe, expect, onTestFinished, test } from "vitest";
import { bytes } from "../../clerk/index.js";
import { start } from "../embed/instances.js";
import { freePorts } from "../support/freePorts.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { hasTool } from "../support/tools.js";

const page = readFileSync("docs/guides/coming-from-redis.md", "utf8");
const script = /^## Copying your data$.*?^```js\n(.*?)^```$/ms.exec(page)![1]!;
const importArgs = /(?<=npx mprpc-raft )kv import[^`]*/.exec(page)![0].split(" ");

async function exportAndImport(cwd: string, source: string, args: string[]) {
  const evaluate = ["--input-type=module", "--eval", source, "export.mjs", ...args];
  const exported = await new Subprocess(evaluate).result();
  await writeFile(path.join(cwd, "redis.jsonl"), exported.out);
  const imported = await new Subprocess([mprpcScript, ...importArgs], { cwd }).result();
  return { exported, imported };
}

async function runRedisCli(args: string[]): Promise<string> {
  const result = await new Subprocess(args, {}, "redis-cli").result();
  expect(result).toMatchObject({ code: 0 });
  return result.out;
}

/** Returns the ports of three primaries. */
async function startRedisCluster(cwd: string): Promise<number[]> {
  const ports = await freePorts(6);
  const busPorts = ports.splice(3);
  const servers = ports.map((port, at) => {
    const listen = `--bind 127.0.0.1 --port ${port} --cluster-port ${busPorts[at]}`;
    const cluster = `--cluster-enabled yes --cluster-config-file ${port}.conf`;
    const args = [...`${listen} ${cluster}`.split(" "), "--save", ""];
    return new Subprocess(args, { cwd }, "redis-server");
  });
  await Promise.all(servers.map((server) => server.prints("to accept connections")));
  const addresses = ports.map((port) => `127.0.0.1:${port}`);
  await runRedisCli(["--cluster", "create", ...addresses, "--cluster-yes"]);
  await Promise.all(servers.map((server) => server.prints("Cluster state changed: ok")));
  return ports;
}

async function setUp() {
  const cwd = tempDir();
  const socket = path.join(cwd, "redis.sock");
  const args = ["--port", "0", "--unixsocket", socket, "--save", ""];
  await new Subprocess(args, { cwd }, "redis-server").prints("to accept connections");
  const redis = new Redis(socket);
  onTestFinished(() => redis.disconnect());
  const { clerk } = await start({ dataDir: path.join(cwd, "store") });

  /** @param onPage the body of a generator that replaces each page `keys` of the scan. */
  async function copy(onPage: string) {
    const faults = `const scan = Redis.prototype.scanBufferStream;
      Redis.prototype.scanBufferStream = async function* (options) {
        for await (const keys of scan.call(this, options)) { ${onPage} }
      };`;
    return exportAndImport(cwd, faults + script, [socket]);
  }
  return { redis, clerk, copy };
}

describe.runIf(hasTool("redis-server"))("copying from Redis", () => {
  test("keeps bytes, fields and TTLs, although keys vanish and repeat during the scan", async () => {
    const { redis, clerk, copy } = await setUp();
    const binary = [Buffer.of(0xfe), Buffer.of(0xff)];
    for (const key of binary) await redis.set(key, key);
    await Promise.all(Array.from({ length: 1_000 }, (_, at) => redis.set(`n:${at}`, at)));
    await redis.mset("", "", "a\nb", "é\r\n", "vanishes", "");
    await redis.hset("hash", "__proto__", "x", "line", "a\nb");
    await redis.pexpire("hash", 3_600_000);
    const { exported, imported } = await copy(`
      if (keys.some((key) => String(key) === "vanishes")) await this.del("vanishes");
      yield keys;
      yield keys;`);
    expect(exported).toMatchObject({ code: 0, err: "" });
    expect(imported).toMatchObject({ code: 0 });
    expect(await clerk.count()).toBe(await redis.dbsize());
    expect(await clerk.withCodec(bytes).getMany(binary)).toEqual(binary);
    expect(await clerk.getMany(["", "a\nb", "vanishes"])).toEqual(["", "é\r\n", undefined]);
    expect(await clerk.getEntry("n:7")).toMatchObject({ value: "7", ttlMs: undefined });
    const hash = (await clerk.getEntry("hash"))!;
    expect(hash.value).toBe(String.raw`{"__proto__":"x","line":"a\nb"}`);
    expect(Math.round(hash.ttlMs! / 3_600_000)).toBe(1);
  });

  test("names the keys that it can't convert, and fails", async () => {
    const { redis, clerk, copy } = await setUp();
    await redis
      .multi()
      .set("a", "1")
      .rpush("todo", "x")
      .hset("image", "png", Buffer.of(0xff))
      .exec();
    const { exported } = await copy("yield keys;");
    expect(exported.code).toBe(1);
    expect(exported.err.trim().split("\n").sort()).toEqual([
      'skipped the binary hash "image"',
      'skipped the list "todo"',
    ]);
    expect(await clerk.getMany(["a", "todo", "image"])).toEqual(["1", undefined, undefined]);
  });

  test("clamps a deadline beyond the year 9999", async () => {
    const { redis, clerk, copy } = await setUp();
    const ttlsMs = ["300000000000000", "9000000000000000000"];
    for (const ttlMs of ttlsMs) await redis.set(ttlMs, "kept", "PX", ttlMs);
    const { exported, imported } = await copy("yield keys;");
    expect([exported.code, imported.code]).toEqual([0, 0]);
    for (const key of ttlsMs) {
      const { ttlMs } = (await clerk.getEntry(key))!;
      expect(new Date(Date.now() + ttlMs!).getUTCFullYear()).toBe(9999);
    }
  });

  test("rejects a Redis Cluster, and copies it one shard at a time", async () => {
    const cwd = tempDir();
    const ports = await startRedisCluster(cwd);
    const redis = new Cluster([{ host: "127.0.0.1", port: ports[0] }]);
    onTestFinished(() => redis.disconnect());
    const keys = Array.from({ length: 300 }, (_, at) => `key:${at}`);
    await Promise.all(keys.map((key) => redis.set(key, key)));
    const { clerk } = await start({ dataDir: path.join(cwd, "store") });

    const rejected = await exportAndImport(cwd, script, [`redis://127.0.0.1:${ports[0]}`]);
    expect(rejected.exported).toMatchObject({ code: 1, out: "" });
    expect(rejected.exported.err).toContain("--shard");
    expect(await clerk.count()).toBe(0);

    const listNodes = /(?<=`redis-cli )[^`]*/.exec(page)![0].replace("HOST", "127.0.0.1");
    const nodes = await runRedisCli(listNodes.replace("PORT", `${ports[0]}`).split(" "));
    const exportShard = /(?<=`node export.mjs )[^`]*--shard/.exec(page)![0];
    for (const [address] of nodes.matchAll(/\S+(?=@\S+ \S*master)/g)) {
      const args = exportShard.replace("HOST:PORT", address).split(" ");
      const { exported, imported } = await exportAndImport(cwd, script, args);
      expect([exported.code, imported.code]).toEqual([0, 0]);
    }
    expect(await clerk.getMany(keys)).toEqual(keys);
  });

  test("imports nothing after a lost connection", async () => {
    const { redis, clerk, copy } = await setUp();
    await redis.mset("a", "1", "b", "2");
    const { exported, imported } = await copy(
      "yield keys.slice(0, 1); this.stream.destroy(); yield keys.slice(1);",
    );
    expect(exported.out).toContain("keyBase64");
    expect([exported.code, imported.code === 0, await clerk.count()]).toEqual([1, false, 0]);
  });
});
