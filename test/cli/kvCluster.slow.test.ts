import type { SpawnOptions } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from "vitest";
import type { Clerk } from "../../clerk/index.js";
import { Queue, cron as scheduleCron, listSchedules } from "../../clerk/recipes/index.js";
import { command as cert } from "../../cli/cert.js";
import { command as cron } from "../../cli/cron.js";
import { command } from "../../cli/kv.js";
import { command as queueCommand } from "../../cli/queue.js";
import { planInstances, secret, start } from "../embed/instances.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { mprpcScript } from "../support/processCluster.js";
import { execute, Subprocess } from "../support/subprocess.js";
import { shareTempDir } from "../support/tempDir.js";
import { outputOf, runInTerminal, type CommandResult } from "../support/terminal.js";

/** Tests `mprpc-raft kv` against a real node. */

let cluster: InProcessCluster;
let clerk: Clerk;
const directory = shareTempDir();
let env: Record<string, string>;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
  env = { KV_NODES: cluster.nodesFile };
});
afterAll(() => cluster.close());

function kv(args: readonly string[], stdin = ""): Promise<CommandResult> {
  return runInTerminal(command, args, { env, stdin: Readable.from([Buffer.from(stdin)]) });
}

/** Runs the command and parses each output line as JSON. */
async function jsonOf(args: readonly string[], stdin = ""): Promise<unknown[]> {
  const out = await outputOf(kv([...args, "--json"], stdin));
  return out
    .trimEnd()
    .split("\n")
    .map((line) => JSON.parse(line) as unknown);
}

/** Runs `mprpc-raft kv` as a subprocess, to test signals and exit codes. */
function spawnKv(args: readonly string[], cwd?: string): Subprocess {
  const options: SpawnOptions = {
    cwd,
    env: { ...process.env, ...env },
    stdio: ["ignore", "pipe", "pipe"],
  };
  return new Subprocess([mprpcScript, "kv", ...args], options);
}

it("reports the staleness of a stale read", async () => {
  await clerk.put("old", "1");
  const [entry] = await jsonOf(["get", "old", "--max-age", "5000"]);
  expect(entry).toMatchObject({ value: "1", ageMs: expect.any(Number) as number });
});

describe("list, count and del", () => {
  it("accept a prefix and print tables", async () => {
    await kv(["put", "table/b", "two\nlines"]);
    const { revision } = await clerk.put("table/long", "1", { ttlMs: 3_600_000 });
    const [first, second] = [`${revision - 1}`.padEnd(8), `${revision}`.padEnd(8)];
    for (const args of [
      ["list", "table/"],
      ["get", "table/", "--prefix"],
    ]) {
      const { out } = await kv(args);
      // The TTL keeps running, so a later read gives the lower bound.
      const { ttlMs } = (await clerk.getEntry("table/long"))!;
      const seconds = Number(/(\d+) s /.exec(out)?.[1]);
      expect(seconds).toBeGreaterThanOrEqual(ttlMs! / 1_000);
      expect(seconds).toBeLessThanOrEqual(3_600);
      expect(out).toBe(
        [
          "revision  ttl     key         value",
          `${first}          table/b     two\\x0alines`,
          `${second}  ${seconds} s  table/long  1`,
          "",
        ].join("\n"),
      );
    }
    expect((await kv(["list", "table/", "--keys"])).out).not.toContain("lines");
    expect((await kv(["count", "table/"])).out).toBe("2\n");
    expect((await kv(["del", "table/"])).out).toBe("0\n");
    expect((await kv(["del", "table/", "--prefix"])).out).toBe("2\n");
  });

  it("print JSON for scripts", async () => {
    const [written] = await jsonOf(["put", "json/a", '"1"', "--ttl", "60000"]);
    const revision = (written as { revision: number }).revision;
    const [entry] = await jsonOf(["list", "json/"]);
    const common = { key: "json/a", revision, createRevision: revision, version: 1 };
    expect(entry).toEqual({ ...common, value: '"1"', ttlMs: expect.any(Number) });
    expect(await jsonOf(["get", "json/a", "--hex"].with(1, "6a736f6e2f61"))).toMatchObject([
      { key: "6a736f6e2f61", value: "223122" },
    ]);
    expect(await jsonOf(["add", "json/n", "-5"])).toEqual([{ value: -5 }]);
    expect(await jsonOf(["count", "json/"])).toEqual([{ count: 2 }]);
    const { out } = await kv(["del", "json/", "--prefix", "--json"]);
    expect(JSON.parse(out)).toEqual({ revision: revision + 2, count: 2 });
  });

  it("delete more keys than fit in one write", async () => {
    for (let step = 0; step < 11; step++) {
      const transaction = clerk.transaction();
      for (let key = 0; key < 1_000; key++) transaction.put(`many/${step}/${key}`, "");
      await transaction.commit();
    }
    expect((await kv(["del", "many/", "--prefix"])).out).toBe("11000\n");
    expect((await kv(["count", "many/"])).out).toBe("0\n");
  });

  it("reject an empty number or lease id, such as from an unset shell variable", async () => {
    const added = await kv(["add", "by mistake", ""]);
    expect(added).toMatchObject({ code: 2, err: expect.stringContaining("NUMBER") as string });
    const put = await kv(["put", "by mistake", "1", "--lease", ""]);
    expect(put).toMatchObject({
      code: 2,
      err: expect.stringContaining("empty lease ID") as string,
    });
    expect(await clerk.get("by mistake")).toBeUndefined();
  });

  it("reject JSON output for bytes that are not valid UTF-8", async () => {
    await clerk.put("binary", Uint8Array.of(0xff));
    const failed = await kv(["get", "binary", "--json"]);
    expect(failed).toMatchObject({ code: 1, out: "" });
    expect(failed.err).toBe(
      'mprpc-raft: the value of "binary" is not UTF-8; use --hex or --escaped\n',
    );
    expect((await kv(["list", "binary"])).out).toContain("binary  \\xff\n");
  });
});

describe("txn", () => {
  const swap = JSON.stringify({
    if: [
      ["txn/a", "value", "=", "1"],
      [{ prefix: "txn/b" }, "version", "=", 0],
    ],
    do: [
      ["put", "txn/a", "2", { ttlMs: 60_000 }],
      ["append", "txn/log", "x"],
      ["add", "txn/n", 3],
      ["delete", { prefix: "txn/old" }],
      ["read", "txn/a"],
    ],
    else: [
      ["read", { prefix: "txn/" }, { limit: 1 }],
      ["read", "none"],
    ],
  });

  it("executes a transaction given as JSON", async () => {
    const rejected = await kv(["txn"], swap);
    expect(rejected).toEqual({
      code: 1,
      out: "",
      err: "mprpc-raft: transaction condition not met\n",
    });
    await clerk.put("txn/a", "1");
    await writeFile(path.join(directory, "swap.json"), swap);
    const [done] = await jsonOf(["txn", path.join(directory, "swap.json")]);
    expect(done).toMatchObject({ ok: true, reads: [{ key: "txn/a", value: "2" }] });
    expect((await clerk.list({ prefix: "txn/" }).toArray()).map(({ key }) => key)).toEqual([
      "txn/a",
      "txn/log",
      "txn/n",
    ]);
    const again = await kv(["txn", "--json"], swap);
    expect(again.code).toBe(1);
    expect(JSON.parse(again.out)).toMatchObject({ ok: false, reads: [[{ key: "txn/a" }], null] });
  });

  it("guards a debit", async () => {
    const guard = [
      ["seats", "number", ">=", 9],
      ["seats", "version", "<=", 2],
    ];
    const debit = JSON.stringify({ if: guard, do: [["add", "seats", -9]] });
    await clerk.put("seats", "10");
    for (const code of [0, 1]) expect(await kv(["txn"], debit)).toMatchObject({ code });
    expect(await clerk.get("seats")).toBe("1");
    await clerk.put("seats", "none");
    for (const json of [debit, JSON.stringify({ if: guard })])
      expect((await kv(["txn"], json)).err).toContain("not a safe integer");
  });

  it("does not report the transaction as unapplied if only the output failed", async () => {
    await clerk.put("txn/bytes", Uint8Array.of(0xff));
    const steps = [
      ["add", "txn/once", 1],
      ["read", "txn/bytes"],
    ];
    const ran = await kv(["txn", "--json"], JSON.stringify({ do: steps }));
    expect(await clerk.get("txn/once")).toBeDefined();
    expect(ran).toMatchObject({ code: 3, out: "" });
    expect(ran.err).toMatch(
      /was applied, but the value of ".*" is not UTF-8; use --hex or --escaped/,
    );
  });

  it.each([
    ["{", /invalid JSON in transaction/],
    ["[]", /is not an object with if, do, else/],
    ['{"then": []}', /is not an object/],
    ['{"if": null, "do": [["put", "a", "1"]]}', /"if" must be a list, not null/],
    ['{"do": null}', /"do" must be a list, not null/],
    ['{"else": null}', /"else" must be a list, not null/],
    ['{"if": [null]}', /null is not a list/],
    ['{"do": [["read", {"prefix": "a"}, null]]}', /null is not an object with limit/],
    ['{"do": [["put", "a"]]}', /nothing is not a string/],
    ['{"do": [["put", "a", "1", {"ttl": 5}]]}', /{"ttl":5} is not an object with ttlMs/],
    ['{"do": [["delete", "a", "b"]]}', /is not a step/],
    ['{"do": [["move", "a", "b"]]}', /is not a step/],
    ['{"if": [["a", "value", ">", 100]]}', /with the field "number"/],
    ['{"if": [["a", "value"]]}', /is not a condition/],
  ])("rejects %s", async (json, message) => {
    const ran = await kv(["txn"], json);
    expect(ran).toMatchObject({ code: 2, out: "" });
    expect(ran.err).toMatch(message);
  });

  it("rejects deeply nested JSON as a usage error", async () => {
    const ran = await kv(["txn"], `${"[".repeat(30_000)}${"]".repeat(30_000)}`);
    expect(ran).toMatchObject({ code: 2, out: "" });
    expect(ran.err).toContain(" is not an object");
  });
});

it.each([
  '{"if": [["null", "revision", "=", null]], "do": [["put", "null", "1"]]}',
  '{"if": [["null", "number", "=", null]], "do": [["put", "null", "1"]]}',
  '{"if": [["holding", "null", null]], "else": [["put", "null", "1"]]}',
  '{"do": [["add", "null", null]]}',
])("txn does not take null for zero in %s", async (json) => {
  expect((await kv(["txn"], json)).err).toContain("not null");
  expect(await clerk.get("null")).toBeUndefined();
});

it.each([
  [["list"], command, /greeting +hello/],
  [["list"], queueCommand, /mail +1/],
  [[], cron, /nightly/],
])("the advice for %j reaches a namespace without a separator (%#)", async (args, each, found) => {
  const prefix = `${each.name.split(" ").at(-1)}9`;
  const namespace = clerk.namespace(Buffer.from(prefix));
  await namespace.put("greeting", "hello");
  await new Queue(namespace, "mail").enqueue(1);
  const job = scheduleCron(namespace, "nightly", "0 0 1 1 *", () => {});
  await eventually("the schedule", async () => (await listSchedules(namespace)).length > 0);
  await job.stop();
  const rejected = await runInTerminal(each, [...args, "--namespace", prefix], { env });
  expect(rejected).toMatchObject({ code: 2, out: "" });
  const advice = /as bytes: (--namespace \S+)/.exec(rejected.err)![1]!.split(" ");
  expect(await outputOf(runInTerminal(each, [...args, ...advice], { env }))).toMatch(found);
});

describe("watch", () => {
  it("prints a reset if its revision has been compacted", async () => {
    const own = await InProcessCluster.start(1);
    onTestFinished(() => own.close());
    const writer = own.clerk();
    const { revision } = await writer.put("a", "old");
    await writer.setRetention({ maxAgeMs: 1 });
    await eventually("the compaction", async () => {
      await writer.put("a", "new");
      return writer.get("a", { revision: revision + 1 }).then(
        () => false,
        () => true,
      );
    });
    const watch = spawnKv(["watch", "a", "--json", "--from", `${revision}`, "-f", own.nodesFile]);
    await watch.prints('"type":"reset"');
    expect(JSON.parse(watch.out)).toMatchObject({ entries: [{ key: "a", value: "new" }] });
    watch.child.kill("SIGINT");
  });

  it("prints each change", async () => {
    const first = await clerk.put("watched/a", "1");
    const people = spawnKv(["watch", "watched/", "--prefix", "--initial"]);
    await people.prints("reset");
    const scripts = spawnKv(["watch", "watched/a", "--json", "--from", `${first.revision}`]);
    await scripts.prints('"value":"1"');
    await clerk.put("watched/a", "2");
    const { revision } = await clerk.transaction().delete("watched/a").commit();
    await people.prints("delete");
    await scripts.prints("delete");
    people.child.kill("SIGINT");
    scripts.child.kill("SIGINT");
    expect(people.out.replaceAll(/^\d+ +/gm, "")).toBe(
      [
        "revision  event   key        value",
        "reset",
        "put     watched/a  1",
        "put     watched/a  2",
        "delete  watched/a",
        "",
      ].join("\n"),
    );
    const lines = scripts.out.trimEnd().split("\n");
    expect(lines.map((line) => JSON.parse(line) as unknown)).toMatchObject([
      { type: "put", key: "watched/a", value: "1", version: 1 },
      { type: "put", key: "watched/a", value: "2", version: 2 },
      { type: "delete", key: "watched/a", revision },
    ]);
  });
});

describe("lock, elect and lease", () => {
  /** A child command that runs until it receives a signal, and prints the signal name. */
  const untilSignal = [
    process.execPath,
    "--eval",
    `for (const name of ["SIGINT", "SIGTERM"]) process.on(name, () => {
       console.log("got", name);
       process.exit(7);
     });
     setInterval(() => {}, 1e6);
     console.log("runs with", process.env.KV_LOCK, process.env.KV_TOKEN, process.env.KV_LEASE);`,
  ];

  it("the lock is held while the command runs, and exit codes and signals are forwarded", async () => {
    const queue = { prefix: ".mprpc/locks/job/" };
    const first = spawnKv(["lock", "job", "--", ...untilSignal]);
    await first.prints("runs with .mprpc/locks/job/");
    expect(await clerk.tryLock("job")).toBeUndefined();
    const busy = await kv(["lock", "job", "--try", "--", "true"]);
    expect(busy).toEqual({
      code: 1,
      out: "",
      err: "mprpc-raft: the lock is held by another client\n",
    });
    const late = await kv(["lock", "job", "--timeout", "3000", "--", "true"]);
    expect(late).toEqual({
      ...busy,
      err: 'mprpc-raft: deadline exceeded: ".mprpc/locks/job/" was not acquired; another client holds it\n',
    });
    const second = spawnKv(["lock", "job", "--", "echo", "my turn"]);
    await eventually("both clients to be queued", async () => (await clerk.count(queue)) === 2);
    first.child.kill("SIGINT");
    expect(await first.exitCode).toBe(7);
    expect(first.out).toContain("got SIGINT");
    expect(await second.exitCode).toBe(0);
    expect(second.out).toBe("my turn\n");
    expect(await clerk.count(queue)).toBe(0);
  });

  it.each([["lock job"], ["lock job --try"], ["elect workers me"], ["lease"]])(
    "%s does not report contention when no node is reachable",
    async (line) => {
      const unreachable = ["-f", "127.0.0.1:1", "--timeout", "100"];
      const ran = await kv([...line.split(" "), ...unreachable, "--", "true"]);
      expect(ran).toMatchObject({ code: 1, out: "" });
      expect(ran.err).toContain("was not applied");
    },
  );

  it("--namespace selects the keys, locks and elections of an application's namespace", async () => {
    const app = clerk.namespace("app/");
    const inApp = ["--namespace", "app/"];
    await kv(["put", "a", "1", ...inApp]);
    expect(await app.get("a")).toBe("1");
    expect(await jsonOf(["list", ...inApp])).toMatchObject([{ key: "a", value: "1" }]);

    const lock = await app.lock("mig");
    const busy = await kv(["lock", "mig", ...inApp, "--try", "--", "true"]);
    expect(busy).toMatchObject({
      code: 1,
      err: "mprpc-raft: the lock is held by another client\n",
    });
    await lock.release();

    const running = spawnKv(["elect", "boss", "me", ...inApp, "--json"]);
    await running.prints("\n");
    expect(await app.election("boss").leader()).toBe("me");
    const { KV_LOCK, KV_TOKEN } = JSON.parse(running.out) as Record<string, string>;
    const fenced = JSON.stringify({ if: [["holding", KV_LOCK, Number(KV_TOKEN)]] });
    expect(await jsonOf(["txn", ...inApp], fenced)).toMatchObject([{ ok: true }]);
    running.child.kill("SIGINT");
    await running.exitCode;
  });

  it.each([["lock app/mig"], ["lock app:mig"], ["elect app/mig me"]])(
    "%s is rejected, because the name may include a namespace",
    async (line) => {
      const ran = await kv([...line.split(" "), "--", "true"]);
      expect(ran.code).toBe(2);
      expect(ran.err).toMatch(/use "mig" --namespace "app[/:]" if the application/);
    },
  );

  it("an empty --namespace selects a lock with a slash in its name", async () => {
    const lock = await clerk.lock("jobs/nightly");
    const ran = await kv(["lock", "jobs/nightly", "--namespace", "", "--try", "--", "true"]);
    expect(ran).toMatchObject({ code: 1, err: "mprpc-raft: the lock is held by another client\n" });
    await lock.release();
  });

  it("terminates the command when the lock is lost", async () => {
    const running = spawnKv(["lock", "lost", "--", ...untilSignal]);
    await running.prints("runs with");
    await clerk.deleteRange({ prefix: ".mprpc/locks/lost/" });
    expect(await running.exitCode).toBe(75);
    expect(running.out).toContain("got SIGTERM");
    expect(running.err).toContain("lease is no longer valid");
  });

  it.each(["signaled", "lost"])("the guide's script stops its program when %s", async (how) => {
    const guide = await readFile("docs/guides/kv-commands.md", "utf8");
    const scripts = {
      "backup.sh": /#!\/bin\/sh\n[^`]+/.exec(guide)![0],
      "copy-data": '#!/bin/sh\necho "$$ runs"\nexec sleep 600\n',
    };
    for (const [name, text] of Object.entries(scripts))
      await writeFile(path.join(directory, name), text, { mode: 0o700 });
    const running = spawnKv(["lock", "backup", "--", "./backup.sh"], directory);
    await running.prints("runs");
    if (how === "signaled") running.child.kill("SIGTERM");
    else await clerk.deleteRange({ prefix: ".mprpc/locks/backup/" });
    expect(await running.exitCode).toBe(how === "signaled" ? 143 : 75);
    expect(() => process.kill(parseInt(running.out), 0)).toThrow("ESRCH");
  });

  it("without a command, elect holds the leadership until Ctrl-C", async () => {
    const running = spawnKv(["elect", "workers", "10.0.0.7:4000"]);
    await running.prints("KV_TOKEN=");
    const election = clerk.election("workers");
    expect(await election.leader()).toBe("10.0.0.7:4000");
    running.child.kill("SIGINT");
    expect(await running.exitCode).toBe(130);
    expect(await election.leader()).toBeUndefined();
  });

  it("the held resource can be printed as JSON", async () => {
    const running = spawnKv(["lock", "printed", "--json"]);
    await running.prints("\n");
    running.child.kill("SIGINT");
    expect(await running.exitCode).toBe(130);
    expect(JSON.parse(running.out)).toEqual({
      KV_LOCK: expect.stringMatching("^.mprpc/locks/printed/") as string,
      KV_TOKEN: expect.stringMatching(/^[0-9]+$/) as string,
    });
  });

  it("a shell reads the printed variables back exactly", async () => {
    const name = "it's $(echo a)\t`echo b`; c\n*";
    const running = spawnKv(["lock", name]);
    await running.prints("KV_TOKEN=");
    const { stdout } = await execute("sh", ["-c", `${running.out}printf %s "$KV_LOCK"`]);
    expect(stdout).toContain(name);
    expect(await clerk.has(stdout)).toBe(true);
    running.child.kill("SIGINT");
    await running.exitCode;
  });

  it.each([
    ["lock job --", "job"],
    ["lock --try job --", "job"],
    ["lock -- -job --", "-job"],
    ["lock --try -- -job --", "-job"],
    ["elect job -1 --", "job"],
    ["elect job -- -me --", "job"],
  ])("%s passes all further words to the command", async (line, name) => {
    const words = ["--namespace", "staging/", "-h", "--", "--try"];
    const script = ["sh", "-c", 'echo "$KV_LOCK" "$@"', "sh", ...words];
    const { code, out } = await spawnKv([...line.split(" "), ...script]).result();
    expect(code).toBe(0);
    expect(out).toMatch(new RegExp(`^.mprpc/\\w+/${name}/\\w+ ${words.join(" ")}\n$`));
  });

  it("the lock is released when stdout is closed", async () => {
    const running = spawnKv(["lock", "unread"]);
    running.child.stdout!.destroy();
    expect(await running.exitCode).toBe(130);
    expect(await clerk.count({ prefix: ".mprpc/locks/unread/" })).toBe(0);
  });

  it("the lease is kept alive while the command runs", async () => {
    const script = `"$0" "$1" kv put leased 1 --lease $KV_LEASE && "$0" "$1" kv get leased`;
    const words = ["sh", "-c", script, process.execPath, mprpcScript];
    const running = spawnKv(["lease", "--ttl", "60000", "--", ...words]);
    expect(await running.exitCode).toBe(0);
    expect(running).toMatchObject({ out: "1", err: "" });
    expect(await clerk.get("leased")).toBeUndefined();
  });
});

describe("del with an empty prefix", () => {
  it.each([[[]], [["--namespace", ""]], [["--hex"]]])("deletes nothing, with %j", async (flags) => {
    await clerk.put("kept", "1");
    const { code, out, err } = await kv(["del", "", "--prefix", ...flags]);
    expect([code, out, await clerk.get("kept")]).toEqual([2, "", "1"]);
    expect(err).toContain(`kv txn --file ${cluster.nodesFile}\n`);
  });

  it("keeps the timeout, and the credentials of variables that were set for one command", async () => {
    const KV_LOGIN = path.join(directory, "bob.login");
    await writeFile(KV_LOGIN, "user=bob\npassword=hunter2\n", { mode: 0o600 });
    const KV_CERTS = path.join(directory, "certs", "root");
    await outputOf(runInTerminal(cert, ["init", path.dirname(KV_CERTS), "-f", cluster.nodesFile]));
    const args = ["del", "", "--prefix", "--timeout", "90000"];
    const { err } = await runInTerminal(command, args, { env: { ...env, KV_CERTS, KV_LOGIN } });
    expect(err).toContain(` --certs ${KV_CERTS} --login ${KV_LOGIN} --timeout 90000\n`);
  });

  it("asks for the variables that it must not print", async () => {
    const variables = { ...env, KV_SECRET: secret, KV_USER: "bob", KV_PASSWORD: "hunter2" };
    const { err } = await runInTerminal(command, ["del", "", "--prefix"], { env: variables });
    expect(err).toContain("with the same environment variables");
    expect([err.includes(secret), err.includes("hunter2")]).toEqual([false, false]);
  });

  it("clears a namespace", async () => {
    await clerk.put("cleared/a", "1");
    expect((await kv(["del", "", "--prefix", "--namespace", "cleared/"])).out).toBe("1\n");
  });

  it("prints a command that clears the same store when pasted", async () => {
    const [options] = await planInstances(1);
    const node = await start(options!);
    await Promise.all([node.clerk.put("a", "1"), clerk.put("kept", "1")]);
    const secretFile = path.join(directory, "Ada's secret");
    await writeFile(secretFile, secret, { mode: 0o600 });
    const { err } = await kv([
      "del",
      "",
      "--prefix",
      "-f",
      options!.address,
      "--secret-file",
      secretFile,
    ]);
    const npx = `npx() { shift; "${process.execPath}" "${mprpcScript}" "$@"; }`;
    await execute("sh", ["-c", `${npx}; ${err.split("\n")[1]}`], {
      env: { ...process.env, ...env },
    });
    expect([await node.clerk.count(), await clerk.get("kept")]).toEqual([0, "1"]);
  });
});
