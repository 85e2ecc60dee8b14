import path from "node:path";
import { expect, test } from "vitest";
import { tempDir } from "../support/tempDir.js";
import { runProgram, start } from "./instances.js";

/** Plants a bug in the node's thread: a block of over 5,000 bytes is marked as free. */
const plantBug = `
  import fs from "node:fs";
  const { readFileSync } = fs;
  fs.readFileSync = (file, options) => {
    const content = readFileSync(file, options);
    if (!String(file).endsWith("workerScript.cjs")) return content;
    const buggy = "words[offset >> 2] = size > 5000 ? -1 : owner";
    return Buffer.from(String(content).replace("words[offset >> 2] = owner", buggy));
  };`;

test.each([
  ["read", `node.clerk.get("k")`],
  ["write", `node.clerk.delete("k")`],
  ["watch", `node.clerk.watch("k", { fromRevision: revision })[Symbol.asyncIterator]().next()`],
])("a %s that fails an assertion stops the node, but not its application", async (_, request) => {
  const dataDir = path.join(tempDir(), "data");
  const program = runProgram(
    `const node = await startNode({ dataDir: ${JSON.stringify(dataDir)} });
    const timer = setInterval(() => {}, 60_000);
    const failed = new Promise((resolve) => node.on("error", resolve));
    const { revision } = await node.clerk.put("k", "v".repeat(6000));
    const outcome = ${request}.then(() => "served", () => "failed");
    const { name, code, stack } = await failed;
    console.log(JSON.stringify({ name, code, stack, outcome: await outcome }));
    clearInterval(timer);`,
    "--import",
    `data:text/javascript,${encodeURIComponent(plantBug)}`,
  );
  const { code, out, err } = await program.result();
  expect([code, err]).toEqual([0, ""]);
  expect(JSON.parse(out)).toEqual({
    name: "InvariantError",
    code: "ERR_INVARIANT",
    stack: expect.stringMatching(/Restart the node.*\n +at Invariants.check/),
    outcome: "failed",
  });
  const restarted = await start({ dataDir });
  await restarted.clerk.put("after", "1");
  expect(await restarted.clerk.get("after")).toBe("1");
});
