import { expect, test } from "vitest";
import { eventually } from "../support/eventually.js";
import type { Subprocess } from "../support/subprocess.js";
import { planInstances, runProgram, secret, start, startProcess, whenReady } from "./instances.js";

const getWarnings = ({ err }: Subprocess): string[] => err.match(/\[mprpc-raft\/.*/g) ?? [];

const wait = (options: object) =>
  runProgram(`const node = await startNode(${JSON.stringify(options)});
      await Promise.all([node.ready(), node.clerk.lock("private")]);`);

/** The cases share one test, because each takes half a minute. */
test("an endless wait warns once, with the error of each peer", async () => {
  const [member, outsider, absent] = await planInstances(3);
  const [[replica], pair, [healthy]] = [
    await planInstances(2),
    await planInstances(2),
    await planInstances(1),
  ];
  const formed = await Promise.all(pair.map(start));
  await whenReady(formed);
  for (const node of formed) await node.close();

  await (await start(healthy!)).clerk.lock("held");
  const innocent = runProgram(`import { Clerk } from "mprpc-raft";
    const clerk = new Clerk("${healthy!.address}", { secret: "${secret}" });
    clerk.lock("held"), clerk.watch("idle").next();
    new Clerk("${absent!.address}").on("connectionError", () => {}).lock("x");
    new Clerk("${absent!.address}").put("x", "", { timeoutMs: 600_000 });`);
  const lines: unknown[] = [];
  const warn = (fields: object, line: string) => void ("finding" in fields && lines.push(line));
  const log = { debug() {}, info() {}, warn, error: warn };
  const { clerk } = await start({ ...outsider!, secret: secret.repeat(2), log });
  const cases: [Subprocess, RegExp][] = [
    [wait(member!), /^(?=.*secrets differ)(?=.*ECONNREFUSED)/],
    [
      wait({ ...absent!, peers: replica!.peers }),
      /not listed in peers.*no cluster yet.*ECONNREFUSED/,
    ],
    [await startProcess(pair[0]!), /no peer has connected.*ECONNREFUSED/],
    [
      runProgram(`import { startReplica } from "mprpc-raft";
        const stateMachine = { apply() {}, snapshot: () => "", restore() {} };
        await startReplica({ ...${JSON.stringify(replica)}, stateMachine });`),
      /ECONNREFUSED/,
    ],
    [
      runProgram(`import { Clerk, Queue } from "mprpc-raft";
        const clerk = new Clerk("${absent!.address}");
        clerk.lock("private"), clerk.watch("private").next(), new Queue(clerk, "private").work(() => {});`),
      /ECONNREFUSED/,
    ],
  ];
  await startProcess(pair[0]!, "attached");

  await eventually(
    "the warnings",
    async () => lines.length > 0 && cases.every(([it]) => getWarnings(it).length > 0),
  );
  await expect(clerk.put("x", "", { timeoutMs: 5_000 })).rejects.toThrow("secrets differ");
  for (const [each, cause] of cases) {
    expect(getWarnings(each)).toEqual([expect.stringMatching(cause)]);
    expect(each.err).not.toMatch(/private|deadline/);
  }
  expect(lines).toEqual([expect.stringContaining("secrets differ")]);
  expect(innocent.err).toBe("");
});
