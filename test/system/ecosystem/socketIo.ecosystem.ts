import { copyFile, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { runTool, shareProject } from "./project.js";

const cwd = shareProject("socket.io@4.8.4", "socket.io-client@4.8.4", "notepack.io@3.0.1");

test("the guide's Socket.IO adapter delivers every broadcast in order, through a failover and a failed watch", async () => {
  const page = await readFile("docs/guides/patterns.md", "utf8");
  await writeFile(path.join(cwd, "adapter.js"), /^```js\n(.*?)^```$/ms.exec(page)![1]!);
  await copyFile("test/system/ecosystem/socketIo.mjs", path.join(cwd, "socketIo.mjs"));
  expect(await runTool(cwd, ["socketIo.mjs"], {}).result()).toMatchObject({
    code: 0,
    err: expect.stringContaining("planned failure"),
  });
});
