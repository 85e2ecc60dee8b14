import { expect, test } from "vitest";
import { command } from "../../cli/docs.js";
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

test("suggests similar sections for an unknown one", async () => {
  const { code, err } = await runInTerminal(command, ["api", "putIfAbsent"]);
  expect(code).toBe(2);
  expect(err).toContain("the page has namespaceputifabsent, putifabsentoptions (");
});

test("prints the changelog, and an entry of the API reference without its page", async () => {
  expect(await docs("changelog")).toMatch(/^# Changelog/);
  expect(await docs("../CHANGELOG.md")).toBe(await docs("changelog"));
  expect(await docs("startNode")).toBe(await docs("api", "startNode"));
  expect(await runInTerminal(command, ["nothing"])).toMatchObject({ code: 2 });
});
