import assert from "node:assert/strict";
import { describe, expect, test } from "vitest";
import { parseCommandLine } from "../../../cli/commandLine.js";
import type { RunArguments } from "../../../cli/server/runNode.js";
import { command, nodeArguments, runArguments } from "../../../cli/server/serverCommand.js";
import { runInTerminal } from "../../support/terminal.js";

function run(line: string, environment: Record<string, string> = {}): RunArguments {
  const parsed = parseCommandLine(command, line.split(" "));
  assert("values" in parsed);
  return runArguments(parsed.values, environment);
}

describe("the command line", () => {
  test("has defaults for everything except the config file", () => {
    expect(run("-f nodes.conf")).toEqual({
      configPath: "nodes.conf",
      nodeId: null,
      newNodes: null,
      seeds: [],
      advertise: [],
      newNode: "join",
      dataDir: "./data",
      stopWithParent: false,
      logLevel: "info",
      settings: new Map(),
    });
  });

  test("accepts long and short flags", () => {
    const line =
      "--file a -i 2 --data-dir d --log-level debug --set x=1 --set y=a=b --stop-with-parent";
    expect(run(line)).toMatchObject({
      stopWithParent: true,
      configPath: "a",
      nodeId: 2,
      dataDir: "d",
      logLevel: "debug",
      settings: new Map([
        ["x", "1"],
        ["y", "a=b"],
      ]),
    });
    expect(run("-f a --id 0").nodeId).toBe(0);
    expect(run("-n 3 -f a").newNodes).toBe(3);
  });

  test("stops with its parent under npx, but not under another script", () => {
    expect(run("-f a", { npm_lifecycle_script: "mprpc-raft" }).stopWithParent).toBe(true);
    expect(run("-f a", { npm_lifecycle_script: "./deploy.sh" }).stopWithParent).toBe(false);
  });

  test("overrides the environment", () => {
    const environment = { KV_DATA_DIR: "/e", KV_LOG_LEVEL: "warn" };
    expect(run("-f a", environment)).toMatchObject({ dataDir: "/e", logLevel: "warn" });
    expect(run("-f a --data-dir d --log-level error", environment)).toMatchObject({
      dataDir: "d",
      logLevel: "error",
    });
    expect(run("-f a", { KV_DATA_DIR: "", KV_LOG_LEVEL: "" })).toMatchObject({
      dataDir: "./data",
      logLevel: "info",
    });
  });

  test("accepts the certificate directory of one node or of all nodes", () => {
    expect(run("-f a -i 1 --certs c", { KV_CERTS: "/e" }).certs).toBe("c");
    const all = run("-f a", { KV_CERTS: "/e" });
    expect(all.certs).toBe("/e");
    expect(nodeArguments(all, 1).join(" ")).toContain("--certs /e/node1");
    expect(nodeArguments(run("-f a"), 1)).not.toContain("--certs");
  });

  test("is forwarded to each node's process", () => {
    const args = run("-f a -n 3 --data-dir d --log-level warn --set heartbeatMs=50");
    const child = run(nodeArguments(args, 1).join(" "));
    expect(child).toEqual({ ...args, nodeId: 1, newNodes: null });
  });

  test.each([
    ["-i 1", "missing required option -f FILE"],
    ["-f a -i 1 -n 3", "-i and -n are mutually exclusive"],
    ["-f a -i x", '-i must be an integer from 0 to 1000000, not "x"'],
    ["-f a -i -1", "-i"],
    ["-f a -n 0", '-n must be an integer from 1 to 100, not "0"'],
    ["-f a -n 101", "-n must be an integer"],
    ["-f a -n 1.5", "-n must be an integer"],
    ["-f", "-f"],
    ["-f a --log-level loud", "--log-level must be one of trace, debug, info"],
    ["-f a --set x", '--set expects KEY=VALUE, not "x"'],
    ["-f a --set =x", "--set expects KEY=VALUE"],
    ["-f a extra", "Expected 0 arguments but got 1"],
  ])("is rejected with a one-line reason: %s", async (line, message) => {
    const { code, err } = await runInTerminal(command, line.split(" "));
    expect(code).toBe(2);
    expect(err).toContain(message);
  });

  test("does not start a cluster with a client certificate", async () => {
    const env = { KV_CERTS: "config" };
    const { code, err } = await runInTerminal(command, ["-f", "nodes.conf"], { env });
    expect(code).toBe(1);
    expect(err).toContain("config: subdirectory node0 is missing");
    expect(err).toContain("unset KV_CERTS");
  });

  test("reports which environment variable is invalid", () => {
    expect(() => run("-f a", { KV_LOG_LEVEL: "loud" })).toThrow(/^KV_LOG_LEVEL/);
  });
});
