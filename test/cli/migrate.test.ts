import { Readable } from "node:stream";
import { afterAll, beforeAll, expect, it } from "vitest";
import { command } from "../../cli/migrate.js";
import { startTestCluster, type TestCluster } from "../../embed/testing/index.js";
import { runInTerminal, type CommandResult } from "../support/terminal.js";

/** `mprpc-raft migrate copy` between two nodes. test/system/interop/migration.interop.ts uses C++ nodes. */

let source: TestCluster;
let target: TestCluster;

beforeAll(async () => {
  source = await startTestCluster({ nodes: 1 });
  target = await startTestCluster({ nodes: 1 });
});
afterAll(() => Promise.all([source.close(), target.close()]));

function copy(keys: string, ...flags: string[]): Promise<CommandResult> {
  const [from, to] = [source, target].map(({ nodes }) => `${nodes[0]!.host}:${nodes[0]!.port}`);
  const stdin = Readable.from([Buffer.from(keys)]);
  return runInTerminal(command, ["copy", "-", "--from", from!, "-f", to!, ...flags], { stdin });
}

it("copies each listed key once, including empty values and binary data", async () => {
  const pairs = { "with space": "a", empty: "", "line\nbreak": "b" };
  for (const [key, value] of Object.entries(pairs)) await source.clerk().put(key, value);
  const ran = await copy("\ufeffwith space\r\nempty\n\nline\\x0abreak\nempty\n", "--escaped");
  expect(ran).toEqual({ code: 0, out: "Copied and verified 3 of 3 keys.\n", err: "" });
  for (const [key, value] of Object.entries(pairs))
    expect(await target.clerk().get(key)).toBe(value);
});

it("reports a missing key, copies the others, and fails", async () => {
  await source.clerk().put("present", "1");
  const { code, out, err } = await copy("absent\npresent");
  expect({ code, out }).toEqual({ code: 1, out: "Copied and verified 1 of 2 keys.\n" });
  expect(err).toContain('key "absent": not found in the C++ cluster');
  expect(await target.clerk().get("present")).toBe("1");
});

it("rejects an empty list of keys", async () => {
  expect((await copy("\n")).code).toBe(2);
});
