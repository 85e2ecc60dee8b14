/** The shared secret and an embedded node's Clerk act as the user root, so access control without that user denies them. */

import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { expect, test } from "vitest";
import { command as role } from "../../cli/role.js";
import { command as user } from "../../cli/user.js";
import { start } from "../embed/instances.js";
import { startNodes } from "../support/fixtures.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";

const secret = randomBytes(32).toString("hex");
const warning = "warning: there is no user root";

/** Runs commands that must succeed, and returns for each whether it has warned. ADA is ada's login file. */
function createRunner(env: Readonly<Record<string, string>>) {
  const login = join(tempDir(), "ada.login");
  return async (...lines: string[]): Promise<boolean[]> => {
    const warned = [];
    for (const line of lines) {
      const [name, ...args] = line.split(" ").map((word) => (word === "ADA" ? login : word));
      const { code, err } = await runInTerminal(name === "role" ? role : user, args, { env });
      expect(code, `${line}: ${err}`).toBe(0);
      warned.push(err.includes(warning));
    }
    return warned;
  };
}

async function startWithSecret() {
  const cluster = await startNodes(1, {}, { secret });
  const run = createRunner({ KV_NODES: cluster.nodesFile, KV_SECRET: secret });
  return { clerk: cluster.clerk({ secret }), run };
}

test.each([
  [["user set ada --admin --token ADA"]],
  [["user set ada --token ADA", "user set ada --admin --login ADA"]],
  [["role set ops --admin", "user set ada --role ops --token ADA"]],
  [["role set ops", "user set ada --before-admin --role ops --token ADA", "role set ops --admin"]],
  [["user set root", "user set ada --admin --token ADA", "user remove root --login ADA"]],
])("only the last of %j warns, and its advice restores access", async (lines) => {
  const { clerk, run } = await startWithSecret();
  expect(await run(...lines)).toEqual(lines.map((line) => line === lines.at(-1)));
  await expect(clerk.get("a")).rejects.toThrow(/the shared secret .* the user root/);
  const later = ["user set bob --admin --login ADA", "user set root --admin --login ADA"];
  expect(await run(...later)).toEqual([false, false]);
  await clerk.put("a", "1");
});

test("a first administrator named root causes no warning", async () => {
  const { run } = await startWithSecret();
  expect(await run("user set root --admin", "user set ada --admin")).toEqual([false, false]);
});

test.each([false, true])("a cluster without a secret causes no warning (TLS: %s)", async (tls) => {
  const cluster = await startNodes(1, {}, { tls });
  const certs = tls && { KV_CERTS: cluster.certs("root") };
  const run = createRunner({ KV_NODES: cluster.nodesFile, ...certs });
  expect(await run("user set ada --admin --token ADA")).toEqual([false]);
});

test("the command warns through the dataDir of an embedded node, even without a secret", async () => {
  const dataDir = tempDir();
  const node = await start({ dataDir });
  await node.ready();
  const run = createRunner({ KV_NODES: dataDir });
  expect(await run("user set ada --admin --token ADA")).toEqual([true]);
  await expect(node.clerk.get("a")).rejects.toThrow("the user root");
  expect(await run("user set root --admin --login ADA")).toEqual([false]);
  await node.clerk.put("a", "1");
});
