/** Roles restrict nobody until an administrator exists. */

import { existsSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { commands } from "../../cli/commands.js";
import { AccessMethods } from "../../proto/index.js";
import { patiently } from "../support/eventually.js";
import { startNodes } from "../support/fixtures.js";
import { tempDir } from "../support/tempDir.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

async function start() {
  const cluster = await startNodes(1, { adminPort: -1 });
  const directory = tempDir();
  const run = async (line: string) => {
    const [name, ...args] = line.split(" ").map((word) => word.replace(/^TMP/, directory));
    const { command } = await commands[name!]![0]();
    return runInTerminal(command, args, { env: { KV_NODES: cluster.nodesFile } });
  };
  await outputOf(run("role set app --read app/ --write app/"));
  return { cluster, directory, run };
}

test("a role is rejected until an administrator exists, and is enforced afterwards", async () => {
  const { cluster, directory, run } = await start();
  const addShop = "user set shop --role app --token TMP/shop";
  const rejection = /roles are not enforced yet.*administrator.*--before-admin/;
  expect(await run(addShop)).toMatchObject({ code: 1, err: expect.stringMatching(rejection) });
  await expect(
    cluster.call(AccessMethods.Change, { set_user: { name: "shop", roles: ["app"] } }),
  ).rejects.toThrow(rejection);
  expect(existsSync(join(directory, "shop"))).toBe(false);
  expect(await outputOf(run("user list"))).toBe("");

  await outputOf(run("user set root --admin --token TMP/root"));
  await outputOf(run(`${addShop} --login TMP/root`));
  await outputOf(run("kv put app/x 1 --login TMP/shop"));
  expect((await run("kv get secret --login TMP/shop")).err).toContain("permission denied");
});

test("a role may create the first administrator", async () => {
  const { run } = await start();
  await outputOf(run("role set ops --admin"));
  expect((await run("user set ada --role ops --token TMP/ada")).code).toBe(0);
});

test("status and doctor name the users of --before-admin until an administrator exists", async () => {
  const { cluster, run } = await start();
  await outputOf(run("user set guest"));
  expect((await run("doctor")).out).not.toContain("not enforced");
  await outputOf(run("user set shop --role app --before-admin"));
  await outputOf(run("user set shop --token TMP/shop"));
  const report = "roles of 1 user (shop) are not enforced";
  expect((await run("status")).out).toContain(report);
  expect(await run("doctor")).toMatchObject({ code: 1, out: expect.stringContaining(report) });
  // A visitor without a login does not learn the name.
  const overview = `http://127.0.0.1:${cluster.node(0).adminPort}/api/overview`;
  const read = async () => (await fetch(overview)).text();
  await expect.poll(read, patiently).toContain("not enforced");
  expect(await read()).not.toContain("shop");

  await outputOf(run("user set root --admin --token TMP/root"));
  const { out } = await run("doctor --login TMP/root");
  expect(out).toContain("Cluster ID");
  expect(out).not.toContain("not enforced");
});
