import { execFileSync } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import { cron, listSchedules, Queue } from "../../clerk/recipes/index.js";
import { command as cronCommand } from "../../cli/cron.js";
import { command as queueCommand } from "../../cli/queue.js";
import { addUser, startSecured } from "../support/access.js";
import { eventually } from "../support/eventually.js";
import { InProcessCluster } from "../support/inProcessCluster.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

const listings = [
  ["queue list", queueCommand, ["list"]],
  ["cron", cronCommand, []],
] as const;

test.each(listings)(
  "%s names ten other namespaces, as a shell accepts them",
  async (_, command, args) => {
    const cluster = await InProcessCluster.start(1);
    onTestFinished(() => cluster.close());
    const clerk = cluster.clerk();
    const run = (...flags: string[]) =>
      runInTerminal(command, [...args, ...flags], { env: { KV_NODES: cluster.nodesFile } });
    await outputOf(run());

    const texts = [
      "-a/",
      "a b/",
      "a's/",
      "a9",
      "a\u001b[2J/",
      "a\\x20/",
      "a/",
      "bü:",
      "hex:61",
      "y/",
      "z/",
    ];
    const prefixes = [Buffer.of(0x61, 0xff), ...texts.map((text) => Buffer.from(text))];
    for (const [at, prefix] of prefixes.entries()) {
      const namespace = clerk.namespace(prefix);
      await new Queue(namespace, `item${at}`).enqueue(1);
      const task = cron(namespace, `item${at}`, "0 0 1 1 *", () => {});
      await eventually("the schedule", async () => (await listSchedules(namespace)).length > 0);
      await task.stop();
    }

    const { code, out, err } = await run("--json");
    expect([code, out]).toEqual([0, ""]);
    expect(err).toContain("and 2 more");
    expect(err).not.toContain("\u001b");
    const found = new Set<string>();
    for (const [, word] of err.matchAll(/^ {2}--namespace (.*)$/gm)) {
      const prefix = execFileSync("sh", ["-c", `printf %s ${word}`], { encoding: "utf8" });
      const listed = await outputOf(run("--json", "--namespace", prefix));
      found.add((JSON.parse(listed) as { name: string }).name);
    }
    expect(found.size).toBe(10);
  },
);

test.each(listings)(
  "%s suggests --namespace to a user who may not search",
  async (_, command, args) => {
    const cluster = await startSecured(1);
    onTestFinished(() => cluster.close());
    await addUser(cluster, "tenant", [{ prefix: Buffer.from("t/"), read: true }]);
    const prefixes = [".mprpc/queues/", ".mprpc/cron/"];
    await addUser(
      cluster,
      "operator",
      prefixes.map((prefix) => ({ prefix: Buffer.from(prefix), read: true })),
    );
    const run = (user: string, ...flags: string[]) =>
      runInTerminal(command, [...args, ...flags], {
        env: { KV_NODES: cluster.nodesFile, KV_CERTS: cluster.certs(user) },
      });

    const err = expect.stringMatching(/permission denied.*pass --namespace/);
    expect(await run("tenant")).toMatchObject({ code: 1, err });
    expect(await run("operator")).toMatchObject({ code: 0, err });
    await outputOf(run("tenant", "--namespace", "t/"));
  },
);
