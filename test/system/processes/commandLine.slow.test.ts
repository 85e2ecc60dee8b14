import { readdir, writeFile } from "node:fs/promises";
import path from "node:path";
import { beforeEach, describe, expect, it } from "vitest";
import { command as kv } from "../../../cli/kv.js";
import { command as server } from "../../../cli/server/serverCommand.js";
import { eventually } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { mainScript, mprpcScript } from "../../support/processCluster.js";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal, type CommandResult } from "../../support/terminal.js";

/** End-to-end tests of the CLI. Commands that don't need their own process run in-process to save startup time. */

let dir: string;

beforeEach(() => void (dir = tempDir()));

function run(...args: string[]): Subprocess {
  return new Subprocess(args, { cwd: dir });
}

type ExitResult = Awaited<ReturnType<Subprocess["result"]>>;

function clerk(...args: string[]): Promise<CommandResult> {
  return runInTerminal(kv, ["-f", path.join(dir, "nodes.conf"), ...args]);
}

describe("launching all nodes of a config file", () => {
  it("starts, serves, stops on Ctrl-C, recovers its data, and reports a node crash", async () => {
    const first = run(mainScript, "-n", "3", "-f", "nodes.conf");
    await first.prints("is the leader");
    expect(first.out).toMatch(/node 2 {2}127\.0\.0\.1:\d+ {2}pid \d+/);
    expect(first.out).toContain(path.join(dir, "data"));
    await eventually("the usage hints", async () => first.out.includes("put x 1"));
    expect(await clerk("put", "x", "1")).toMatchObject({ code: 0 });
    expect(await clerk("append", "x", "2")).toMatchObject({ code: 0 });
    expect(await clerk("get", "x")).toMatchObject({ code: 0, out: "12" });
    const missing = await clerk("get", "nope");
    expect(missing).toMatchObject({ code: 1, out: "" });
    expect(missing.err.trim().split("\n")).toHaveLength(1);
    first.child.kill("SIGINT");
    expect(await first.exitCode).toBe(0);

    const second = run(mainScript, "-f", "nodes.conf");
    await second.prints("is the leader");
    expect(await clerk("get", "x")).toMatchObject({ code: 0, out: "12" });
    process.kill(Number(/node 1 .*pid (\d+)/.exec(second.out)![1]), "SIGKILL");
    const report = "Node 1 exited with signal SIGKILL";
    await eventually("the exit report", async () => second.err.includes(report));
    expect(await clerk("put", "x", "1")).toMatchObject({ code: 0 });
    second.child.kill("SIGTERM");
    expect(await second.exitCode).toBe(0);
    expect(
      (await readdir(path.join(dir, "data"))).filter((name) => /^node\d$/.test(name)),
    ).toHaveLength(3);
  });
});

/** Reads the first line of the output and then closes it, as `| head -1` does. */
async function readOneLine(started: Subprocess): Promise<void> {
  await started.prints("\n");
  started.child.stdout!.destroy();
}

describe("when stdout is closed by its reader", () => {
  it("the nodes and their launcher keep running", async () => {
    const all = run(mainScript, "-n", "1", "-f", "nodes.conf");
    await readOneLine(all);
    expect(await clerk("put", "x", "1")).toMatchObject({ code: 0, err: "" });
    all.child.kill("SIGINT");
    expect(await all.result()).toMatchObject({ code: 0, err: "" });
  });

  it("a single node keeps running", async () => {
    const [port] = await freePorts(1);
    await writeFile(path.join(dir, "nodes.conf"), `node0ip=127.0.0.1\nnode0port=${port}\n`);
    const node = run(mainScript, "-f", "nodes.conf", "-i", "0", "--new-cluster");
    await readOneLine(node);
    expect(await clerk("put", "x", "1")).toMatchObject({ code: 0, err: "" });
    node.child.kill("SIGTERM");
    expect(await node.result()).toMatchObject({ code: 0, err: "" });
  });

  it("other commands exit without an error message", async () => {
    const command = run(mprpcScript, "kv", "--help");
    command.child.stdout!.destroy();
    expect(await command.result()).toMatchObject({ err: "" });
  });
});

function expectError(ended: ExitResult, code: number, words: string): void {
  expect(ended).toMatchObject({ code, out: "" });
  expect(ended.err).toContain(words);
  expect(ended.err.trim().split("\n")).toHaveLength(1);
}

describe("an invalid command line", () => {
  it("is rejected with a one-line error that names the problem", async () => {
    const gap = path.join(dir, "gap.conf");
    const one = path.join(dir, "one.conf");
    await writeFile(gap, "node0ip=a\nnode0port=1\nnode2ip=b\nnode2port=2\n");
    await writeFile(one, "node0ip=127.0.0.1\nnode0port=1\n");
    const rejections: [number, string, string[]][] = [
      [2, "-f FILE", []],
      [1, "missing.conf", ["-f", path.join(dir, "missing.conf")]],
      [1, "gap.conf:3", ["-f", gap]],
      [1, "node 5 is not defined", ["-f", one, "-i", "5"]],
      [1, "one.conf", ["-n", "3", "-f", one]],
      [77, "one.conf", ["-f", one, "-i", "0", "--data-dir", one]],
    ];
    for (const [code, words, args] of rejections)
      expectError(await runInTerminal(server, args), code, words);
    expectError(await run(mainScript, "--bogus", "-f", "one.conf").result(), 2, "--bogus");
  });

  it("is reported when the port or data directory is in use", async () => {
    const [port] = await freePorts(1);
    await writeFile(path.join(dir, "one.conf"), `node0ip=127.0.0.1\nnode0port=${port}\n`);
    const args = ["-f", "one.conf", "-i", "0"];
    const first = run(mainScript, ...args);
    await eventually("the node to serve", async () => first.out.includes("is serving"));
    const elsewhere = run(mainScript, ...args, "--data-dir", "other");
    expectError(await elsewhere.result(), 1, `${port}`);
    expectError(await run(mainScript, ...args).result(), 77, "in use");
    const launched = await run(mainScript, "-f", "one.conf").result();
    expect(launched.code).toBe(1);
    expect(launched.err).toContain("in use");
    first.child.kill("SIGTERM");
    expect(await first.exitCode).toBe(0);

    // The failed start has left a directory, but no data.
    const retried = run(mainScript, ...args, "--data-dir", "other");
    await eventually("the node to serve", async () => retried.out.includes("is serving"));
    expect(retried.out).toContain(`node 0 is new: it has no data in ${path.join(dir, "other")}`);
  });

  it("supports --help and --version", async () => {
    expect((await runInTerminal(server, ["--version"])).out).toMatch(/^\d+\.\d+\.\d+\n$/);
    const { out } = await run(mprpcScript, "--version").result();
    expect(out).toMatch(/^\d+\.\d+\.\d+\n$/);
    const alone = await run(mprpcScript).result();
    expect(alone).toMatchObject({ code: 0, err: "" });
    expect(alone).toEqual(await run(mprpcScript, "--help").result());
    expect(await run(mprpcScript, "frob").result()).toEqual({
      code: 2,
      out: "",
      err: 'mprpc-raft: unknown command "frob" (see npx mprpc-raft --help)\n',
    });
  });
});
