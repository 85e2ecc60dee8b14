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
