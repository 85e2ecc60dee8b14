import { readdirSync, readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { command } from "../../cli/docs.js";
import { toAnchor } from "../../cli/docs/sections.js";
import { faultFindingIds, getDocsCommand, loadFindingIds } from "../../lib/findings.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const docs = (...args: string[]) => outputOf(runInTerminal(command, args));

test("a link selects the same text as its page and section", async () => {
  expect(await docs("cluster.md#exit-codes")).toBe(await docs("cluster", "exit-codes"));
  expect(await docs("../guides/cluster.md")).toBe(await docs("cluster"));
});

test("prints every page that the troubleshooting guide links to", async () => {
  const links = new Set((await docs("troubleshooting")).match(/(?<=\]\()[^#)]+\.md[^)]*/g));
  expect(links.size).toBeGreaterThan(10);
  for (const link of links) expect(await docs(link)).toMatch(/^#/);
});

test("prints an entry of the API reference by its name", async () => {
  expect(await docs("api", "Namespace.put")).toMatch(/^#### Namespace\.put\n[^#]*ttlMs[^#]*$/);
  expect(await docs("api", "StartNodeOptions")).toContain("`dataDir: string`");
  expect(await docs("api", "ClerkSettings")).toContain("`timeoutMs?: number = 30000`");
});

test("finds a method or an option by its own name", async () => {
  expect(await docs("enqueue")).toMatch(/^#### Queue\.enqueue\n/);
  expect(await docs("api", "putIfAbsent")).toBe(await docs("Namespace.putIfAbsent"));
  expect(await docs("api.md#namespaceputifabsent")).toBe(await docs("Namespace.putIfAbsent"));
  expect(await docs("Queue", "enqueue")).toBe(await docs("Queue.enqueue"));
  expect(await docs("fromRevision")).toContain("#### WatchOptions.fromRevision\n");
});

test("prints all of an interface's method, and nothing of the next", async () => {
  const text = await docs("Transaction.compare");
  expect(text).toContain("Throws ClerkError INVALID_ARGUMENT");
  expect(text).not.toContain("compareRange<");
});

test("prints each entry of a shared name, or lists them if there are many", async () => {
  expect((await docs("commit")).match(/^#### .*/gm)).toEqual(
    expect.arrayContaining(["#### Transaction.commit", "#### Job.commit"]),
  );
  const list = await docs("timeoutMs");
  expect(list).toContain("\n  WatchOptions.timeoutMs\n");
  expect(await docs(/"npx mprpc-raft docs (.*)"/.exec(list)![1]!)).toMatch(/^#### \w+\.timeoutMs/);
});

test("prints the only section whose heading has the words", async () => {
  const section = await docs("backup", "restoring-one-prefix");
  expect(await docs("Prefix restor")).toBe(section);
  expect(await docs("backup", "one prefix")).toBe(section);
});

test("lists a command for each of several headings that have the words", async () => {
  const list = await docs("rate limit");
  expect(list).toContain("  npx mprpc-raft docs recipes rate-limits\n");
  expect(await docs("rate", "limit")).toBe(list);
  for (const [operands] of list.matchAll(/(?<=mprpc-raft docs ).*/g))
    expect(await docs(...operands.split(" "))).toMatch(/^#.*rate.limit/i);
});

test("every command that the source cites names a page, and exactly one of its headings", async () => {
  const folders = "clerk cli cluster config embed examples kvserver lib proto raft rpc".split(" ");
  const files = folders.flatMap((folder) =>
    readdirSync(folder, { recursive: true, encoding: "utf8" }).map((file) => `${folder}/${file}`),
  );
  const texts = files
    .filter((file) => /\.(tsx?|proto|sh|yaml)$/.test(file))
    .map((file) => readFileSync(file, "utf8"));
  const findingIds = [...loadFindingIds, ...faultFindingIds];
  const source = [...texts, ...findingIds.map((id) => `"${getDocsCommand(id)}"`)].join("\n");
  // A help text may wrap a command.
  const matches = source.matchAll(/mprpc-raft\s+docs\s+([\w/-]+(\s+[\w-]+)?)\\?["`]/g);
  const cited = new Set(Array.from(matches, ([, operands]) => operands!));
  expect(cited.size).toBeGreaterThan(findingIds.length + 20);
  const pages = await docs();
  for (const operands of cited) {
    const [page, section] = operands.split(/\s+/);
    expect.soft(pages).toContain(`\n  ${page} `);
    if (section === undefined) continue;
    const { out } = await runInTerminal(command, [page!, section]);
    expect.soft(toAnchor(/^#+ (.*)/.exec(out)?.[1] ?? ""), operands).toBe(section);
  }
});

test.each([
  [["enqeue"], "did you mean Queue.enqueue"],
  [["api", "enqeue"], "did you mean Queue.enqueue"],
  [["Clerk.putIfAbsent"], "did you mean Namespace.putIfAbsent"],
  [["tutoral"], "did you mean tutorial"],
  [["cluster", "exit-kodes"], "did you mean exit-codes"],
  [["?"], "unknown page"],
  [["zzz"], '"npx mprpc-raft docs" lists the pages'],
  [["api", "zzz"], '"npx mprpc-raft docs api" prints the whole page'],
  [["api", "e"], "unknown section"],
  [["troubleshooting", "zzz"], "prints the whole page"],
])("rejects %j with a short suggestion", async (args, advice) => {
  const { code, err } = await runInTerminal(command, args);
  expect(code).toBe(2);
  expect(err).toContain(advice);
  expect(err.length).toBeLessThan(400);
});

test("the API reference has examples, complete types and one default for an option", async () => {
  expect(await docs("Namespace.withLock")).toContain("```ts\n");
  expect(await docs("Transaction.in")).toContain("() => Transaction<OtherIn, OtherOut>");
  expect(await docs("Transaction.read")).toContain("[...Reads, ");
  expect((await docs("WatchOptions.timeoutMs")).match(/Default: .*/g)).toEqual([
    "Default: no timeout.",
  ]);
  expect((await docs("etcdCertFile")).match(/Default: /g)).toHaveLength(1);
});

test("prints the changelog, and an entry of the API reference without its page", async () => {
  expect(await docs("changelog")).toMatch(/^# Changelog/);
  expect(await docs("../CHANGELOG.md")).toBe(await docs("changelog"));
  expect(await docs("startNode")).toBe(await docs("api", "startNode"));
  expect(await runInTerminal(command, ["nothing"])).toMatchObject({ code: 2 });
});
