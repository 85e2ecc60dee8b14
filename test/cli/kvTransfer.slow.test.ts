/** Tests `kv export`, `kv import` and the undoing of a delete against real nodes. */

import { readdir, readFile, stat, symlink, writeFile } from "node:fs/promises";
import path from "node:path";
import { Readable } from "node:stream";
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from "vitest";
import { bytes, type Clerk } from "../../clerk/index.js";
import { cron, listSchedules, Queue } from "../../clerk/recipes/index.js";
import { Transaction } from "../../clerk/transaction.js";
import { command as backup } from "../../cli/backup.js";
import { command } from "../../cli/kv.js";
import { writeNewFile } from "../../cli/kv/newFile.js";
import { command as restore } from "../../cli/restore.js";
import { KiB, MiB } from "../../lib/bytes.js";
import { addUser, startSecured } from "../support/access.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { mprpcScript } from "../support/processCluster.js";
import { Subprocess } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal, type CommandResult, type TestTerminal } from "../support/terminal.js";

const hourMs = 3_600_000;
const header = '{"format":"mprpc-raft-kv","version":1}\n';
const fixtures = "test/system/formats/fixtures";

let cluster: InProcessCluster;
let clerk: Clerk;
let env: Record<string, string>;

beforeAll(async () => {
  cluster = await InProcessCluster.start(1);
  clerk = cluster.clerk();
  env = { KV_NODES: cluster.nodesFile };
});
beforeEach(() => clerk.deleteRange({ prefix: "" }).then(() => {}));
afterAll(() => cluster.close());

function kv(
  args: readonly string[],
  stdin: string | Buffer = "",
  terminal: Partial<TestTerminal> = {},
): Promise<CommandResult> {
  const input = Readable.from([Buffer.from(stdin)]);
  return runInTerminal(command, args, { env, stdin: input, ...terminal });
}

/** Runs a script as if the package were installed. */
function shell(script: string, cwd = tempDir(), variables = {}): Subprocess {
  const npx = `npx() { shift; "${process.execPath}" "${mprpcScript}" "$@"; }`;
  const options = { cwd, env: { ...process.env, ...variables } };
  return new Subprocess(["-ec", `${npx}\n${script}`], options, "sh");
}

async function toFile(content: string | Buffer): Promise<string> {
  const file = path.join(tempDir(), "input");
  await writeFile(file, content);
  return file;
}

const line = (key: string, value = "v", more = {}): string =>
  `${JSON.stringify({ key, value, ...more })}\n`;
const manyLines = (count: number): string =>
  Array.from({ length: count }, (_, at) => line(`many/${at}`)).join("");
const parseLines = (text: string): Record<string, unknown>[] =>
  text
    .trimEnd()
    .split("\n")
    .map((each) => JSON.parse(each) as Record<string, unknown>);

async function contents(prefix: string | Buffer = ""): Promise<string[][]> {
  const entries = await clerk.namespace(prefix).withCodec(bytes).list().toArray();
  return entries.map(({ keyBytes, value }) => [keyBytes.toString("hex"), value.toString("base64")]);
}

async function startOwn(settings = {}): Promise<[Clerk, Partial<TestTerminal>]> {
  const own = await InProcessCluster.start(1, settings);
  onTestFinished(() => own.close());
  return [own.clerk(), { env: { KV_NODES: own.nodesFile } }];
}

it("txn accepts a byte order mark, and put keeps one", async () => {
  const text = '\ufeff{"do":[["add","runs",1]]}';
  expect(await kv(["txn"], text)).toMatchObject({ code: 0 });
  expect(await kv(["txn", await toFile(text)])).toMatchObject({ code: 0 });
  expect(await clerk.get("runs")).toBe("2");
  await kv(["put", "file", "-"], text);
  expect(await clerk.withCodec(bytes).get("file")).toEqual(Buffer.from(text));
});

describe("export", () => {
  it.each(["the store", "a backup"])("moves a tenant from %s to another prefix", async (source) => {
    const tenant = clerk.namespace("t/7/");
    await tenant.put("", "");
    await tenant.put("text", "\ufeffgrüß\n\x1b[0m\u2028");
    await tenant.put(Buffer.of(0xed, 0xa0, 0x80), Buffer.of(0xff, 0));
    await tenant.put("large", Buffer.alloc(4 * MiB, 1));
    await tenant.put("expiring", "1", { ttlMs: hourMs });
    await tenant.put("lasting", "1", { ttlMs: 2 ** 52 });
    const expected = await contents("t/7/");
    await tenant.put("leased", "1", { lease: await clerk.lease({ ttlMs: hourMs }) });
    await tenant.reserved("cron/").put("daily", "1");
    await clerk.put("t/70", "another tenant");
    const directory = tempDir();
    const file = path.join(directory, "backup");
    await runInTerminal(backup, [file], { env });

    const args = ["export", "--namespace", "t/7/"];
    const { code, out, err } = await (source === "a backup"
      ? kv([...args, "--backup", file], "", { env: {} })
      : kv(args));
    expect(code).toBe(0);
    expect(err).toMatch(/^Exported 6 keys .*\nSkipped 1 key with a lease.\nSkipped 1 key of jobs/);
    expect(out).toContain('{"key":"text","value":"\ufeffgrüß\\n\\u001b[0m\\u2028"}\n');
    expect(await readdir(directory)).toEqual(["backup"]);

    expect(await kv(["import", "--namespace", "hex:ff61"], out)).toMatchObject({ code: 0 });
    const target = Buffer.of(0xff, 0x61);
    expect(await contents(target)).toEqual(expected);
    const { ttlMs } = (await clerk.namespace(target).getEntry("expiring"))!;
    expect(ttlMs! / hourMs).toBeCloseTo(1, 1);
  });

  it("reads one revision while its reader is slow", async () => {
    await kv(["import"], manyLines(20_000));
    let out = "";
    const writeOut = async (text: string | Uint8Array): Promise<void> => {
      out += String(text);
      await clerk.put("many/9999", "changed");
    };
    expect(await kv(["export", "many/"], "", { writeOut })).toMatchObject({ code: 0 });
    expect(parseLines(out)).toHaveLength(20_002);
    expect(out).not.toContain("changed");
  });

  it("fails without an end line if its revision is compacted", async () => {
    const [own, terminal] = await startOwn();
    await own.setRetention({ maxBytes: 64 * KiB });
    for (let at = 0; at < 8; at++) await own.put(`k${at}`, "v".repeat(600 * KiB));
    let out = "";
    const writeOut = async (text: string | Uint8Array): Promise<void> => {
      out += String(text);
      if (out.includes("k0")) for (const _ of [1, 2]) await own.put("x", "v".repeat(MiB));
    };
    const { code, err } = await kv(["export"], "", { ...terminal, writeOut });
    expect([code, out.includes('"end"')]).toEqual([1, false]);
    expect(err).toMatch(/revision \d+ has been compacted.*--backup/);
  });

  it("marks the deadline of a replaced version as unknown", async () => {
    for (const key of ["deleted", "kept", "replaced"]) await clerk.put(key, "1", { ttlMs: hourMs });
    const { revision } = await clerk.put("permanent", "1");
    await clerk.delete("deleted");
    await clerk.put("replaced", "2", { ttlMs: 9 * hourMs });
    const { out } = await kv(["export", "--revision", `${revision}`]);
    const deadlines = parseLines(out).map(({ expiresAt }) => expiresAt);
    expect(deadlines.slice(1, -1)).toEqual([
      "unknown",
      expect.stringMatching(/Z$/),
      undefined,
      "unknown",
    ]);
    const args = ["import", "--namespace", "copy/"];
    expect((await kv(args, out)).err).toMatch(
      /line 2: .* --ttl-if-unknown MS. Nothing was written/,
    );
    await kv([...args, "--ttl-if-unknown", `${2 * hourMs}`], out);
    const copies = await clerk.list({ prefix: "copy/" }).toArray();
    const hours = copies.map(({ ttlMs }) => ttlMs && Math.round(ttlMs / hourMs));
    expect(hours).toEqual([2, 1, undefined, 2]);
  });

  it("takes the current version of a key with a TTL that changes meanwhile", async () => {
    const names = ["deleted", "kept", "leased", "permanent", "replaced"];
    for (const key of names) await clerk.put(key, "old", { ttlMs: hourMs });
    let out = "";
    const writeOut = async (text: string | Uint8Array): Promise<void> => {
      if (out === "") {
        await clerk.delete("deleted");
        await clerk.put("leased", "new", { lease: await clerk.lease({ ttlMs: hourMs }) });
        await clerk.put("permanent", "new");
        await clerk.put("replaced", "new", { ttlMs: 9 * hourMs });
      }
      out += String(text);
    };
    const { err } = await kv(["export"], "", { writeOut });
    expect(err).toMatch(/Exported 3 keys.*version of 3 keys.*Skipped 1 key with a TTL.*lease/s);
    expect(await kv(["import", "--namespace", "copy/"], out)).toMatchObject({ code: 0 });
    const copies = await clerk.namespace("copy/").list().toArray();
    expect(
      copies.map(({ key, value, ttlMs }) => [key, value, ttlMs && Math.round(ttlMs / hourMs)]),
    ).toEqual([
      ["kept", "old", 1],
      ["permanent", "new", undefined],
      ["replaced", "new", 9],
    ]);
  });

  it("never makes an old version with an expiry permanent", async () => {
    const lease = await clerk.lease({ ttlMs: hourMs });
    await clerk.put("leased", "1", { lease });
    const { revision } = await clerk.put("lostTtl", "1", { ttlMs: hourMs });
    await clerk.put("lostTtl", "2");
    await lease.revoke();
    // The node remembers the IDs of 4,096 ended leases.
    const endLease = async (): Promise<unknown> => (await clerk.lease({ ttlMs: hourMs })).revoke();
    for (let round = 0; round < 45; round++)
      await Promise.all(Array.from({ length: 100 }, endLease));
    expect((await clerk.getEntry("leased", { revision }))!.lease).toBeUndefined();
    const { out, err } = await kv(["export", "--revision", `${revision}`]);
    expect(parseLines(out).slice(1, -1)).toEqual([
      { key: "lostTtl", value: "1", expiresAt: "unknown" },
    ]);
    expect(err).toContain("Skipped 1 key with a lease");
  });

  it("creates its output file only if it succeeds", async () => {
    await clerk.put("a", "1");
    const directory = tempDir();
    const file = path.join(directory, "out");
    const backupFile = await readFile(`${fixtures}/0.2.0/cluster.backup`);
    const truncated = await toFile(backupFile.subarray(0, -1));
    expect((await kv(["export", "--output", file, "--backup", truncated])).code).toBe(65);
    const signal = AbortSignal.abort();
    expect((await kv(["export", "--output", file], "", { interrupted: () => signal })).code).toBe(
      130,
    );
    expect(await readdir(directory)).toEqual([]);
    expect(await kv(["export", "--output", file])).toMatchObject({ code: 0, out: "" });
    expect(await readdir(directory)).toEqual(["out"]);
    expect(await readFile(file, "utf8")).toBe((await kv(["export", "--output", "-"])).out);
    expect((await stat(file)).mode & 0o077).toBe(0);
  });

  it("never replaces a file, even one that appears meanwhile", async () => {
    const directory = tempDir();
    const file = path.join(directory, "out");
    const raced = writeNewFile(file, () => writeFile(file, "theirs"));
    await expect(raced).rejects.toThrow("already exists");
    const { code, err } = await kv(["export", "--output", file]);
    expect([code, err]).toEqual([1, expect.stringContaining("already exists")]);
    expect([await readdir(directory), await readFile(file, "utf8")]).toEqual([["out"], "theirs"]);
  });

  it("says how to write to standard output if the file is a link to it", async () => {
    const file = path.join(tempDir(), "stdout");
    await symlink("/dev/stdout", file);
    const { code, err } = await kv(["export", "--output", file]);
    expect([code, err]).toEqual([1, expect.stringContaining("omit --output")]);
    expect(err).not.toContain("import");
  });

  it("reads a backup of 0.1.0, whose keys keep their deadlines", async () => {
    const args = ["export", "--backup", `${fixtures}/0.1.0/cluster.backup`];
    const first = await kv(args);
    expect(first.out).toContain("expiresAt");
    const now = vi.spyOn(Date, "now").mockReturnValue(Date.now() + hourMs);
    onTestFinished(() => now.mockRestore());
    expect(await kv(args)).toEqual(first);
  });

  it("reads a backup of format 8, whose keys resume their TTL", async () => {
    const startMs = Date.now();
    const file = "test/system/formats/firstBackups/cluster.backup";
    const { code, out } = await kv(["export", "--backup", file]);
    const deadlines = parseLines(out).flatMap(({ expiresAt }) => expiresAt ?? []) as string[];
    expect([code, deadlines.length > 0]).toEqual([0, true]);
    for (const deadline of deadlines) expect(Date.parse(deadline)).toBeGreaterThan(startMs);
  });

  it("rejects a corrupt backup, and that of a custom state machine", async () => {
    const content = await readFile(`${fixtures}/0.2.0/cluster.backup`);
    for (const at of [content.length >> 1, content.length - 1]) {
      const corrupt = Buffer.from(content);
      corrupt[at]! ^= 1;
      const { code, out } = await kv(["export", "--backup", await toFile(corrupt)]);
      expect([code, out.includes('{"end"')]).toEqual([65, false]);
    }
    const { err } = await kv(["export", "--backup", `${fixtures}/0.2.0/replica.backup`]);
    expect(err).toContain("custom state machine");
  });

  it("exits with code 3 when its reader closes the pipe", async () => {
    await kv(["import"], manyLines(20_000));
    const script = '{ npx mprpc-raft kv export || echo "code $?" >&2; } | head -1';
    expect((await shell(script, tempDir(), env).result()).err).toBe("code 3\n");
  });
});

describe("import", () => {
  it("accepts a byte order mark, CRLF and blank lines, and skips expired keys", async () => {
    const expired = line("b", "2", { expiresAt: "2020-01-01T00:00:00+01:00" });
    const text = `\ufeff${line("a")}\n  \n${expired}${line("c").trim()}`.replaceAll("\n", "\r\n");
    const chunks = [...Buffer.from(text)].map((byte) => Buffer.of(byte));
    const { out } = await kv(["import"], "", { stdin: Readable.from(chunks) });
    expect(out).toBe(
      "2 created, 0 overwritten, 0 unchanged, 0 skipped, 0 conflicting, 1 expired\n",
    );
    expect(await clerk.getMany(["a", "b", "c"])).toEqual(["v", undefined, "v"]);
  });

  it.each([
    ["invalid or truncated JSON", '{"key":"k","value":"hunter2'],
    ["expected an object", "hunter2"],
    ["invalid UTF-8", Buffer.from('{"key":"k","value":"\xff"}', "latin1")],
    ['unknown field "ttl"', line("k", "v", { ttl: 1 })],
    ['expected either "value"', '{"key":"k"}'],
    ['expected either "key"', line("k", "v", { keyBase64: "" })],
    ['"value" must be a string', '{"key":"k","value":{}}'],
    ['"value" has an unpaired surrogate', line("k", "\ud800")],
    ['"valueBase64" must be standard base64', '{"key":"k","valueBase64":"hunter2!"}'],
    ['"expiresAt" must be', line("k", "v", { expiresAt: 1_900_000_000 })],
    ['"expiresAt" must be', line("k", "v", { expiresAt: "2030-02-30T00:00:00Z" })],
    ['duplicate key "many/7", first on line 8', line("many/7")],
    ['the value of "k" is too large', line("k", "v".repeat(5 * MiB))],
    ['the value of "k" is too large: ', line("k", "v".repeat(16 * MiB + 1))],
    ["the key is too long", line("k".repeat(64 * KiB + 1))],
    ['".mprpc/locks/a/1" is under .mprpc/', line(".mprpc/locks/a/1")],
    ["an end line without a header", '{"end":true}'],
    ["expected the format", '{"format":"mprpc-raft-kv","version":2}'],
  ])("writes nothing from a file with a bad line: %s", async (problem, bad) => {
    const file = await toFile(Buffer.concat([Buffer.from(manyLines(4_100)), Buffer.from(bad)]));
    const { code, err } = await kv(["import", file]);
    expect([code, await clerk.count()]).toEqual([1, 0]);
    expect(err).toContain(`line 4101: ${problem}`);
    expect(err).not.toContain("hunter2");
  });

  it.each([
    ["the input is empty", "\n"],
    ["is UTF-16", Buffer.from(`\ufeff${line("a")}`, "utf16le")],
    ["is UTF-16", Buffer.from(line("a"), "utf16le").swap16()],
    ["is a JSON array", JSON.stringify([{ key: "a", value: "1" }], null, 2)],
    ["is pretty-printed", JSON.stringify({ key: "a", value: "1" }, null, 2)],
    ["has no end line", header + line("a")],
    ["has no end line", `${header}${line("a")}${header}{"end":true}`],
  ])("rejects incomplete or foreign input: %s", async (problem, text) => {
    const { code, err } = await kv(["import"], text);
    expect([code, await clerk.count()]).toEqual([1, 0]);
    expect(err).toContain(problem);
  });

  it.each([
    [[], 1, { conflicting: 1, unchanged: 1 }, [undefined, "old"]],
    [["--skip-existing"], 0, { skipped: 1, unchanged: 1 }, ["v", "old"]],
    [["--overwrite"], 0, { overwritten: 2 }, ["v", "v"]],
  ])("treats existing keys as %j says", async (flags, code, counts, values) => {
    await clerk.put("same", "v");
    const { revision } = await clerk.put("other", "old");
    const input = line("new") + line("same") + line("other");
    const dryRun = await kv(["import", "--dry-run", "--json", ...flags], input);
    expect([dryRun.code, JSON.parse(dryRun.out)]).toMatchObject([code, { created: 1, ...counts }]);
    expect((await clerk.deleteRange({ prefix: "none" })).revision).toBe(revision);
    expect(await kv(["import", ...flags], input)).toMatchObject({ code });
    expect(await clerk.getMany(["new", "other"])).toEqual(values);
  });

  it.each([
    [[], 1],
    [["--skip-existing"], 0],
  ])("never overwrites a racing writer, with %j", async (flags, code) => {
    const commit = vi.spyOn(Transaction.prototype, "commit");
    onTestFinished(() => commit.mockRestore());
    commit.mockImplementationOnce(async function (this: Transaction, options) {
      await clerk.put("raced", "theirs");
      return this.commit(options);
    });
    const file = await toFile(line("a") + line("raced"));
    expect(await kv(["import", file, ...flags])).toMatchObject({ code });
    expect(await clerk.getMany(["a", "raced"])).toEqual([code === 0 ? "v" : undefined, "theirs"]);
  });

  it("treats an equal value as a conflict if only one copy expires", async () => {
    const expiresAt = new Date(Date.now() + 2 * hourMs).toISOString();
    for (const key of ["both", "gained"]) await clerk.put(key, "v", { ttlMs: hourMs });
    await clerk.put("leased", "v", { lease: await clerk.lease({ ttlMs: hourMs }) });
    await clerk.put("lost", "v");
    const input =
      line("both", "v", { expiresAt }) +
      line("gained") +
      line("leased") +
      line("lost", "v", { expiresAt });
    const { code, err } = await kv(["import"], input);
    expect(code).toBe(1);
    expect(err).toMatch(/line 2: "gained" exists with the same value, but expires.*and 2 more/);
    expect((await kv(["import", "--skip-existing"], input)).out).toContain(
      "1 unchanged, 3 skipped",
    );
    await kv(["import", "--overwrite"], input);
    expect((await kv(["import"], input)).out).toContain("4 unchanged");
  });

  it("writes a value that appends have made large, as its error advises", async () => {
    await clerk.put("t/a", "1");
    await clerk.put("t/log", "", { ttlMs: hourMs });
    for (const byte of [1, 2, 3, 4]) await clerk.append("t/log", Buffer.alloc(4 * MiB, byte));
    await clerk.put("t/z", "1");
    const file = await toFile((await kv(["export", "--namespace", "t/"])).out);
    const args = ["import", file, "--namespace", "copy/"];
    expect((await kv(args)).err).toMatch(/"copy\/log" is too large.* --split-large .*Nothing was/);
    expect((await kv([...args, "--split-large"])).out).toContain("3 created");
    const [copy, original] = await clerk.withCodec(bytes).getMany(["copy/log", "t/log"]);
    expect(copy!.equals(original!)).toBe(true);
    expect((await clerk.getEntry("copy/log"))!.ttlMs).toBeDefined();
    expect((await kv([...args, "--split-large"])).out).toContain("3 unchanged");
  });

  it("never appends to the value of a racing writer", async () => {
    const original = Transaction.prototype.commit;
    const commit = vi.spyOn(Transaction.prototype, "commit");
    onTestFinished(() => commit.mockRestore());
    commit.mockImplementationOnce(async function (this: Transaction, options) {
      const result = await original.call(this, options);
      await clerk.put("log", "theirs");
      return result;
    });
    const { code, err } = await kv(["import", "--split-large"], line("log", "v".repeat(5 * MiB)));
    expect([code, (await clerk.get("log"))!.length]).toEqual([3, "theirs".length]);
    expect(err).toContain('"log" may have only a part of its value');
  });

  it("is atomic up to one transaction, and says so if it is not", async () => {
    expect(await kv(["import"], manyLines(4_096))).toMatchObject({ code: 0, err: "" });
    expect(new Set((await clerk.list().toArray()).map((entry) => entry.revision)).size).toBe(1);
    expect((await kv(["import"], manyLines(4_097))).err).toContain("not atomic");
  });

  it("fills its transactions with large keys and values", async () => {
    const lines = Array.from({ length: 9_000 }, (_, at) =>
      line(`${at}`.padEnd(300), "v".repeat(600)),
    );
    expect((await kv(["import"], lines.join(""))).out).toContain("9000 created");
  });

  it("finds a late conflict in a file before it writes", async () => {
    await clerk.put("many/4999", "other");
    const { err } = await kv(["import", await toFile(manyLines(5_000))]);
    expect(err).toContain('line 5000: "many/4999" exists with another value');
    expect(await clerk.count()).toBe(1);
  });

  it("says how much of a pipe was written, and can be repeated", async () => {
    const { code, err } = await kv(["import"], `${manyLines(5_000)}{`);
    expect([code, await clerk.count()]).toEqual([3, 4_096]);
    expect(err).toMatch(/line 5001: .* Wrote 4096 keys\./);
    const { out } = await kv(["import"], manyLines(5_000));
    expect(out).toContain("904 created, 0 overwritten, 4096 unchanged");
  });

  it("stops at Ctrl-C while it waits for a pipe", async () => {
    const running = new Subprocess([mprpcScript, "kv", "import", "-f", cluster.nodesFile]);
    running.child.stdin!.write(manyLines(4_097));
    await eventually("the first transaction", async () => (await clerk.count()) > 0);
    running.child.kill("SIGINT");
    expect(await running.exitCode).toBe(130);
    expect(running.err).toMatch(/interrupted\. Wrote .*4096/);
  });

  it("says how much it wrote before the store was full", async () => {
    const [own, terminal] = await startOwn({ maxDataBytes: 8 * MiB });
    const lines = Array.from({ length: 30 }, (_, at) => line(`${at}`, "v".repeat(MiB)));
    const { code, err } = await kv(["import"], lines.join(""), terminal);
    expect(code).toBe(3);
    expect(err).toMatch(new RegExp(`storage quota exceeded.* Wrote ${await own.count()} keys\\.`));
  });
});

const pasteUndo = (advice: string, revision: number) =>
  shell(advice.slice(advice.indexOf("\n  npx")).replaceAll("REVISION", `${revision}`)).result();

/** Returns the revision that deletes a tenant under `name`, its index key and a job, and writes a counter. */
async function deleteTenant(name: string): Promise<number> {
  const keys = [`${name}/a`, `${name}/b`, "email/ada", `.mprpc/${name}/job`];
  for (const key of keys) await clerk.put(key, key);
  await clerk.put(`${name}/earlier`, "1");
  await clerk.delete(`${name}/earlier`);
  await clerk.put(`${name}/kept`, "1");
  const transaction = clerk.transaction().put("tenants", "0");
  for (const key of keys) transaction.delete(key);
  return (await transaction.commit()).revision;
}

describe("undoing a delete", () => {
  it.each([
    ["prefixed", ["prefixed/"]],
    ["scoped", ["--namespace", "scoped/"]],
  ])("restores all keys of a transaction that was found %s", async (name, args) => {
    const revision = await deleteTenant(name);
    const { out, err } = await kv(["deletes", ...args]);
    expect(out).toMatch(
      new RegExp(`^${revision} +2 .*a +\\(and 1 key outside the prefix\\)$`, "m"),
    );
    const json = parseLines((await kv(["deletes", ...args, "--json"])).out);
    expect(json).toMatchObject([{ outsideCount: 0 }, { revision, count: 2, outsideCount: 1 }]);
    const undone = await pasteUndo(err, revision);
    expect(undone.out).toContain("3 created, 0 overwritten, 0 unchanged");
    expect(undone.err).toContain("Skipped 1 key of jobs");
    expect(undone.err).toMatch(/also wrote 1 key.*: "tenants"/);
    const keys = [`${name}/a`, `${name}/b`, "email/ada"];
    expect(await clerk.getMany(keys)).toEqual(keys);
  });

  it("says what a namespace leaves out of a revision's deletes", async () => {
    const revision = await deleteTenant("part");
    const { out, err } = await kv([
      "export",
      "--deleted-by",
      `${revision}`,
      "--namespace",
      "part/",
    ]);
    expect(parseLines(out).flatMap(({ key }) => key ?? [])).toEqual(["a", "b"]);
    expect(err).toContain("also deleted 1 key outside the prefix");
  });

  it("exports a large delete, and makes no expiring key permanent", async () => {
    await kv(["import"], manyLines(2_500));
    await clerk.put("many/expiring", "1", { ttlMs: hourMs });
    await clerk.put("many/leased", "1", { lease: await clerk.lease({ ttlMs: hourMs }) });
    const { revision } = await clerk.deleteRange({ prefix: "many/" });
    const { out, err } = await kv(["export", "--deleted-by", `${revision}`]);
    expect(out).toBe((await kv(["export", "--revision", `${revision - 1}`])).out);
    expect(err).toMatch(/^Exported 2501 keys.*with a lease.*deadline of 1 key/s);
  });

  it("exports no revision that has deleted nothing, or that the history lacks", async () => {
    const [own, terminal] = await startOwn();
    const { revision } = await own.put("large", "v".repeat(MiB));
    await own.delete("large");
    const directory = tempDir();
    const fail = async (at: number, ...more: string[]): Promise<string> => {
      const args = ["--deleted-by", `${at}`, "--output", path.join(directory, "out"), ...more];
      const { code, err } = await kv(["export", ...args], "", terminal);
      expect([code > 0, await readdir(directory)]).toEqual([true, []]);
      return err;
    };
    expect(await fail(revision)).toContain(`revision ${revision} deleted no keys`);
    expect(await fail(revision + 2)).toContain("does not exist yet");
    expect(await fail(0)).toContain("--deleted-by");
    expect(await fail(revision + 1, "--revision", "1")).toContain("mutually exclusive");
    expect(await fail(revision + 1, "--backup", "file")).toContain("mutually exclusive");
    await own.setRetention({ maxBytes: KiB });
    for (const key of ["a", "b"]) await own.put(key, "1");
    expect(await fail(revision + 1)).toMatch(/has been compacted.*--backup/);
  });

  it.each([
    [["user:"], "user:"],
    [["--", "-it's $(a) `b` *\n\x1b\\ü"], "-it's $(a) `b` *\n\x1b\\ü"],
    [["", "--namespace", "a b/"], "a b/"],
    [["00", "--hex", "--namespace", "6162"], "ab\0"],
  ])("works when the advice for %j is pasted", async (args, prefix) => {
    for (const key of [`${prefix}1`, `${prefix}2`, "other"]) await clerk.put(key, key);
    const before = await contents();
    const { out, err } = await kv(["del", "--prefix", ...args]);
    expect([out, err.includes("warning")]).toEqual(["2\n", false]);
    expect(err).toMatch(/^[\n -{]*$/);
    const directory = tempDir();
    const paste = () => shell(err.slice(err.indexOf("\n")), directory).result();
    expect((await paste()).out).toContain("2 created, 0 overwritten, 0 unchanged");
    expect(await contents()).toEqual(before);
    const again = await paste();
    expect([again.out, again.err]).toEqual(["", expect.stringContaining("already exists")]);
    const [file = ""] = await readdir(directory);
    expect(parseLines(await readFile(path.join(directory, file), "utf8"))).toHaveLength(4);
  });

  it("works for a user with a role for one prefix, who can't import elsewhere", async () => {
    const secured = await startSecured(1);
    onTestFinished(() => secured.close());
    await addUser(secured, "ada", [{ prefix: Buffer.from("t/7/"), read: true, write: true }]);
    const ada = secured.clerkAs("ada");
    await ada.put("t/7/a", "1");
    const terminal = { env: { KV_NODES: secured.nodesFile, KV_CERTS: secured.certs("ada") } };
    const { err } = await kv(["del", "t/7/", "--prefix"], "", terminal);
    const listed = await kv(["deletes", "--namespace", "t/7/", "--json"], "", terminal);
    const [deletion] = parseLines(listed.out);
    expect(deletion).toEqual({ revision: expect.any(Number), count: 1, firstKey: "a" });
    expect(listed.err).toContain("may not read all keys");
    const undone = await pasteUndo(listed.err, deletion!["revision"] as number);
    expect(undone.out).toContain("1 created");
    expect(undone.err).toContain("may not read all keys");
    await ada.delete("t/7/a");
    expect(await shell(err.slice(err.indexOf("\n"))).exitCode).toBe(0);
    expect(await ada.get("t/7/a")).toBe("1");
    for (const name of ["import", "export"])
      expect((await kv([name], line("t/8/a"), terminal)).err).toContain("permission denied");
  });

  it("warns if the delete exceeds the history", async () => {
    const [own, terminal] = await startOwn();
    await own.setRetention({ maxBytes: 64 * KiB });
    const { revision } = await own.put("large", "v".repeat(MiB));
    const { code, err } = await kv(["del", "large", "--prefix"], "", terminal);
    expect(code).toBe(0);
    expect(err).toMatch(/^mprpc-raft: warning: .* exceeds the history's size limit.* next write/);
    const after = await own.put("a", "1");
    const listed = await kv(["list", "--revision", `${revision}`], "", terminal);
    expect(listed.err).toContain(`revision ${revision} has been compacted`);
    await own.delete("a");
    const found = await kv(["deletes", "--json"], "", terminal);
    expect(parseLines(found.out)).toEqual([
      { revision: after.revision + 1, count: 1, firstKey: "a" },
    ]);
  });

  it("finds a program's delete, and reads the revision before it", async () => {
    for (const key of ["found/a", "found/b", "found/c"]) await clerk.put(key, "1");
    const { revision } = await clerk.deleteRange({ prefix: "found/" });
    await clerk.put("elsewhere", "1");
    const { out } = await kv(["deletes", "found/"]);
    expect(out).toMatch(new RegExp(`^revision +deleted +first key\n${revision} +3 +found/a\n$`));
    const past = ["--revision", `${revision - 1}`];
    expect((await kv(["get", "found/a", ...past])).out).toBe("1");
    expect((await kv(["count", "found/", ...past])).out).toBe("3\n");
    const listed = await kv(["list", "found/", "--limit", "2", "--json", ...past]);
    expect(parseLines(listed.out).map(({ key }) => key)).toEqual(["found/a", "found/b"]);
  });

  it("follows the guide, from the history and from a backup", async () => {
    const guide = await readFile("docs/guides/backup.md", "utf8");
    const section = /### Restoring one prefix.*?\n### /s.exec(guide)![0];
    const blocks = [...section.matchAll(/```(?:sh)?\n(.*?)```/gs)].map(([, code]) => code!);
    const [find = "", fromHistory = "", fromBackup = ""] = blocks;
    const directory = tempDir();
    const run = async (script: string) => (await shell(script, directory, env).result()).out;
    await clerk.put("tenant/7/early", "1");
    await run("npx mprpc-raft backup store.backup");
    await clerk.put("tenant/7/late", "1");
    await clerk.deleteRange({ prefix: "tenant/7/" });
    const listed = await run(/(?<=\$ ).*/.exec(find)![0]);
    const revision = Number(listed.match(/^\d+/gm)!.at(-1));
    await run(fromHistory.replace(/--deleted-by \d+/, `--deleted-by ${revision}`));
    expect((await clerk.deleteRange({ prefix: "tenant/7/" })).count).toBe(2);
    await run(fromBackup);
    expect(await clerk.getMany(["tenant/7/early", "tenant/7/late"])).toEqual(["1", undefined]);
  });

  it("follows the guide to restore a tenant's jobs and schedules", async () => {
    const guide = await readFile("docs/guides/backup.md", "utf8");
    const [, find = "", script = ""] = /#### Jobs and.*?`(npx .*?)`.*?```sh\n(.*?)```/s.exec(
      guide,
    )!;
    const tenant = clerk.namespace("tenant/7/");
    const emails = new Queue<string>(tenant, "emails");
    const schedule = cron(tenant, "report", "0 3 1 1 *", () => {});
    await eventually("the schedule", async () => (await listSchedules(tenant)).length > 0);
    await emails.enqueue("waiting");
    await emails.enqueue("delayed", { delayMs: hourMs });
    const lock = await tenant.lock("held");
    const { revision } = await clerk.deleteRange({ prefix: ".mprpc/tenant/7/" });
    await schedule.stop();
    await lock.release();

    expect((await shell(find, tempDir(), env).result()).out).toContain(`\n${revision} `);
    const undo = script.replace(/--revision \d+/, `--revision ${revision - 1}`);
    expect(await shell(undo, tempDir(), env).exitCode).toBe(0);
    expect(await emails.counts()).toMatchObject({ waiting: 1, delayed: 1 });
    expect(await listSchedules(tenant)).toMatchObject([{ name: "report" }]);
    expect(await tenant.reserved("locks/").count()).toBe(0);
    const done: string[] = [];
    const worker = emails.work((job) => void done.push(job.message));
    await eventually("the restored job", async () => done.includes("waiting"));
    await worker.stop();
  });

  it.each([
    ["none", false],
    ["a:1", true],
  ])("restore --peers %s mentions the old cluster: %s", async (peers, mentions) => {
    const args = [`${fixtures}/0.2.0/cluster.backup`, "--peers", peers, "--data-dir", tempDir()];
    const { code, out } = await runInTerminal(restore, args);
    expect([code, /If .* replaces the old one, stop/.test(out), /stop all/i.test(out)]).toEqual([
      0,
      mentions,
      mentions,
    ]);
  });
});
