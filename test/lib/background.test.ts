import { execFileSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";

const flag = "--no-async-context-frame";
const source = new URL("../../lib/background.ts", import.meta.url);

// The versions of Node.js that have this flag also run TypeScript.
test.runIf(process.allowedNodeEnvironmentFlags.has(flag))(
  `with ${flag}, a background task does not see the context of the import`,
  () => {
    const script = `
      const user = new (require("node:async_hooks").AsyncLocalStorage)();
      const { inBackground } = user.run("alice", () => require(process.argv[1]));
      console.log(inBackground(() => user.getStore() ?? "nobody"));
    `;
    const args = [flag, "--eval", script, fileURLToPath(source)];
    expect(execFileSync(process.execPath, args, { encoding: "utf8" }).trim()).toBe("nobody");
  },
);
