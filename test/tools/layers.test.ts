import { spawnSync } from "node:child_process";
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { tempDir } from "../support/tempDir.js";

test.each([
  ["clerk/a.ts", 'import { a } from "../rpc/status.js";', true],
  ["clerk/a.ts", 'import { a } from "../embed/index.js";', false],
  ["clerk/a.ts", 'import type { A } from "../rpc/server/listener.js";', false],
  ["raft/a.ts", 'await import("../cluster/options.js");', false],
  ["raft/core/a.ts", 'export { a } from "../options.js";', false],
  ["clerk/adapters/a.ts", 'import "../view.js";', false],
])("%s with %s is allowed: %s", (file, source, isAllowed) => {
  const cwd = tempDir();
  mkdirSync(path.join(cwd, path.dirname(file)), { recursive: true });
  writeFileSync(path.join(cwd, file), source);
  const { stderr } = spawnSync(process.execPath, [path.resolve("tools/layers.mjs")], {
    cwd,
    encoding: "utf8",
  });
  expect(stderr.includes(`${file} may not import`)).toBe(!isAllowed);
});
