import { parseArgs } from "node:util";
import { describe, expect, test } from "vitest";
import type { RunArguments } from "../../../kvserver/process/runNode.js";
import { command, nodeArguments, runArguments } from "../../../kvserver/process/serverCommand.js";
import { runInTerminal } from "../../support/terminal.js";

function run(line: string, environment: Record<string, string> = {}): RunArguments {
  const { values } = parseArgs({ args: line.split(" "), options: command.flags });
  return runArguments(values, environment);
}

describe("the command line", () => {
  test("has defaults for all but the node list", () => {
    expect(run("-f nodes.conf")).toEqual({
      configPath: "nodes.conf",
      nodeId: null,
      newNodes: null,
      seeds: [],
      newNode: "join",
      dataDir: "./data",
      clusterKeyFile: "data/cluster.key",
      stopWithParent: false,
      logLevel: "info",
      settings: new Map(),
    });
  });

  test("is read in long and short form", () => {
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

  test("beats the environment", () => {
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

  test("names the certificates: of one node, or the folder of all nodes", () => {
    expect(run("-f a -i 1 --certs c", { KV_CERTS: "/e" }).certs).toBe("c");
    const all = run("-f a", { KV_CERTS: "/e" });
    expect(all.certs).toBe("/e");
    expect(nodeArguments(all, 1).join(" ")).toContain("--certs /e/node1");
    expect(nodeArguments(run("-f a"), 1)).not.toContain("--certs");
  });

  test("names the file of the cluster key", () => {
    const environment = { KV_DATA_DIR: "/e", KV_CLUSTER_KEY: "/k" };
    expect(run("-f a --data-dir /d").clusterKeyFile).toBe("/d/cluster.key");
    expect(run("-f a", environment).clusterKeyFile).toBe("/k");
    expect(run("-f a --cluster-key /c", environment).clusterKeyFile).toBe("/c");
  });

  test("is passed on to the process of each node", () => {
    const args = run("-f a -n 3 --data-dir d --log-level warn --set heartbeatMs=50");
    const child = run(nodeArguments(args, 1).join(" "));
    expect(child).toEqual({ ...args, nodeId: 1, newNodes: null });
  });

  test.each([
    ["-i 1", "-f FILE is missing"],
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
    ["-f a extra", "server expects no operands, but got 1"],
  ])("is refused in one line that says why: %s", async (line, message) => {
    const { code, err } = await runInTerminal(command, line.split(" "));
    expect(code).toBe(2);
    expect(err).toContain(message);
  });

  test("refuses to start all nodes with the certificate of a client", async () => {
    const env = { KV_CERTS: "config" };
    const { code, err } = await runInTerminal(command, ["-f", "config/nodes.conf"], { env });
    expect(code).toBe(1);
    expect(err).toContain("config: subdirectory node0 is missing");
    expect(err).toContain("unset KV_CERTS");
  });

  test("names the environment variable that is wrong", () => {
    expect(() => run("-f a", { KV_LOG_LEVEL: "loud" })).toThrow(/^KV_LOG_LEVEL/);
  });
});
