import { expect, test } from "vitest";
import { command as role } from "../../cli/role.js";
import { silentLogger } from "../../lib/logger.js";
import { startNodes } from "../support/fixtures.js";
import { requestHttp } from "../support/httpClient.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const findKinds = (text: string) => /reserved keys in (.*?)\. /.exec(text)?.[1];
const asArgument = (prefix: string) =>
  /\w$/.test(prefix) ? `hex:${Buffer.from(prefix).toString("hex")}` : prefix;

test("a grant that also covers the root namespace's reserved keys causes a warning", async () => {
  const warnings: string[] = [];
  const log = { ...silentLogger, warn: (_: object, text: string) => void warnings.push(text) };
  const cluster = await startNodes(1, {}, { etcd: true, log });
  for (const [prefix, kinds] of [
    ["queues/", "queues/"],
    ["queues/mail/", "queues/"],
    ["cron", "cron/"],
    ["e", "elections/"],
    ["lock", "locks/"],
    ["queues2/"],
    ["app/queues/"],
    [".mprpc/queues/"],
    [""],
  ]) {
    const args = ["set", "app", "--read", asArgument(prefix!), "-f", cluster.nodesFile];
    const { code, err } = await runInTerminal(role, args);
    const logged = warnings.splice(0).join();
    expect([code, findKinds(err), findKinds(logged)], `case: ${prefix}`).toEqual([0, kinds, kinds]);
  }

  const post = (action: string, body: object) =>
    requestHttp(`http://${cluster.etcdAddresses[0]}/v3/auth/role/${action}`, {
      body: JSON.stringify(body),
    });
  for (const [name, key, end, kinds] of [
    ["range", "a", "f", "cron/, elections/"],
    ["open range", "f", "\0", "locks/, queues/"],
    ["key", "cron/daily", "", "cron/"],
    ["adjacent range", "a", "cron/"],
    ["all", "\0", "\0"],
  ]) {
    await post("add", { name });
    const { status } = await post("grant", {
      name,
      perm: { key: btoa(key!), range_end: btoa(end!) },
    });
    expect([status, findKinds(warnings.splice(0).join())], `case: ${name}`).toEqual([200, kinds]);
  }
});

test("a prefix without a separator is rejected, with commands that work", async () => {
  const cluster = await startNodes(1);
  const run = (...args: string[]) => runInTerminal(role, [...args, "-f", cluster.nodesFile]);
  for (const flags of [
    ["--read", "tenant/9"],
    ["--write", "é"],
    ["--escaped", "--read", "\\x00a"],
  ])
    expect(await run("set", "app", ...flags)).toMatchObject({ code: 2 });
  expect(await outputOf(run("list"))).toBe("");

  const { err } = await run(..."set app --read all/ --read tenant/9 --write tenant/9".split(" "));
  const listed: string[] = [];
  for (const [, line] of err.matchAll(/"npx mprpc-raft role (set .*?)"/g)) {
    await outputOf(runInTerminal(role, line!.split(" ")));
    listed.push(await outputOf(run("list")));
  }
  expect(listed).toEqual([
    "app --read all/ --read tenant/9/ --write tenant/9/\n",
    "app --read all/ --read tenant/9 --write tenant/9\n",
  ]);
});
