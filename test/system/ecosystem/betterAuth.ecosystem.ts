import { copyFile, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { runTool, shareProject } from "./project.js";

const cwd = shareProject("better-auth@1.7.30");

test("the guide's Better Auth storage shares sessions, one-time tokens and rate limits, through a failover", async () => {
  const page = await readFile("docs/guides/adapters.md", "utf8");
  const code = /^## Better Auth$.*?^```js\n(.*?)^```$/ms.exec(page)![1]!;
  await writeFile(path.join(cwd, "storage.js"), code);
  await copyFile("test/system/ecosystem/betterAuth.mjs", path.join(cwd, "betterAuth.mjs"));
  expect(await runTool(cwd, ["betterAuth.mjs"], {}).result()).toMatchObject({ code: 0 });
});
