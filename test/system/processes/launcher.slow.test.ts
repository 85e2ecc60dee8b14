import { spawn } from "node:child_process";
import { readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { Clerk } from "../../../clerk/index.js";
import { command as cert } from "../../../cli/cert.js";
import { writeConfigWithFreePorts } from "../../../cli/server/serverCommand.js";
import { formatConfigFile } from "../../../config/mprpcConfig.js";
import { formatAddress } from "../../../lib/address.js";
import { isRunning } from "../../../lib/platform.js";
import { toAuthorization } from "../../support/adminLink.js";
import { eventually, waitTimeoutMs } from "../../support/eventually.js";
import { freePorts } from "../../support/freePorts.js";
import { mainScript, root } from "../../support/processCluster.js";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { runInTerminal } from "../../support/terminal.js";

/**
 * Launches a two-node cluster as a user would, and waits until it is ready.
 * @param command the server arguments are appended to this command.
 * @param prepare writes files into the config file's directory; resolves to the arguments that refer to them.
 */
async function launchTwo(
  command = [process.execPath, mainScript],
  prepare = async (_dir: string): Promise<readonly string[]> => ["-n", "2"],
) {
  const dir = tempDir();
  const nodesFile = path.join(dir, "nodes.conf");
  const args = [...(await prepare(dir)), "-f", nodesFile, "--data-dir", path.join(dir, "data")];
  const [program, ...before] = command;
  const child = spawn(program!, [...before, ...args], {
    cwd: root,
    // Use a separate process group, as an interactive shell does.
    detached: true,
    stdio: ["ignore", "pipe", "pipe"],
  });
  let output = "";
  for (const stream of [child.stdout, child.stderr])
    stream.on("data", (chunk: Buffer) => (output += chunk.toString()));
  const ended = new Promise<number | null>((resolve) => child.once("exit", resolve));
  await eventually("the cluster is ready", async () => output.includes("Ctrl-C"));
  expect(await readFile(nodesFile, "utf8")).toContain("node1port=");
  const nodePids = [...output.matchAll(/pid ([0-9]+)/g)].map(([, pid]) => Number(pid));
  onTestFinished(async () => {
    const left = [child.pid!, ...nodePids];
    for (const pid of left.filter(isRunning)) process.kill(pid, "SIGKILL");
    await eventually("all processes to exit", async () => !left.some(isRunning));
  });
  expect(nodePids.length).toBe(2);
  return { pid: child.pid!, nodePids, nodesFile, ended, getOutput: () => output };
}

describe("a launched cluster", () => {
  test("leaves no node behind when the launcher is killed with -9", async () => {
    const launched = await launchTwo();
    process.kill(launched.pid, "SIGKILL");
    await eventually("all nodes to exit", async () => !launched.nodePids.some(isRunning));
    expect(await launched.ended).toBeNull();
  });

  test("started by npm shuts down gracefully on Ctrl-C, which signals the whole process group", async () => {
    const launched = await launchTwo(["npm", "start", "--"]);
    process.kill(-launched.pid, "SIGINT");
    // Under dash, npm may end by the signal before the nodes have stopped.
    expect([0, null]).toContain(await launched.ended);
    await eventually("all nodes to exit", async () => !launched.nodePids.some(isRunning));
    expect(launched.getOutput()).toMatch(/Stopping 2 nodes\n$/);
  });

  test("started by npm start exits when npm receives SIGTERM", async () => {
    const launched = await launchTwo(["npm", "start", "--"]);
    process.kill(launched.pid, "SIGTERM");
    await eventually("all nodes to exit", async () => !launched.nodePids.some(isRunning));
    await launched.ended;
    expect(launched.nodePids.filter(isRunning)).toEqual([]);
  });

  test("prints a command that restarts a node that has exited", async () => {
    const launched = await launchTwo(undefined, async () => [
      "-n",
      "2",
      "--set",
      "clusterName=Ada's $HOME",
    ]);
    process.kill(launched.nodePids[1]!, "SIGKILL");
    const command = await eventually(
      "the command",
      async () => /terminal: (.*)\n/.exec(launched.getOutput())?.[1],
    );
    void new Subprocess(["-c", `exec ${command}`], { cwd: root }, "sh");
    const clerk = new Clerk(launched.nodesFile, { timeoutMs: waitTimeoutMs });
    expect(await clerk.add("needs both nodes", 1)).toBe(1);
    await clerk.close();
  });

  // Other systems have only one loopback address.
  test.runIf(process.platform === "linux")(
    "reports a node whose admin port is taken, and the setting to change",
    async () => {
      const launched = await launchTwo(undefined, async (dir) => {
        const [port] = await freePorts(1);
        const lines = [0, 1].map((id) => `node${id}ip=127.0.1.${id + 1}\nnode${id}port=${port}\n`);
        await writeFile(path.join(dir, "nodes.conf"), lines.join(""));
        return [];
      });
      await eventually("the warning", async () => launched.getOutput().includes("admin server"));
      expect(launched.getOutput()).toMatch(
        /^Node (\d): admin server is disabled: .*127\.0\.0\.1:\d+.*Change node\1port/m,
      );
    },
  );

  test("names a node that was added to the config file, and its advice makes the node join", async () => {
    const [first, second] = (await freePorts(2)).map((port) => ({ host: "127.0.0.1", port }));
    const launched = await launchTwo(undefined, async (dir) => {
      const file = path.join(dir, "nodes.conf");
      await writeFile(file, formatConfigFile([first!]));
      const single = new Subprocess([mainScript, "-f", file, "--data-dir", path.join(dir, "data")]);
      await single.prints("Ctrl-C");
      single.child.kill("SIGTERM");
      await single.result();
      await writeFile(file, formatConfigFile([first!, second!]));
      return [];
    });
    const report = /^Node 1 has not joined the cluster: .*"npx mprpc-raft server (--join .*)"/m;
    const flags = await eventually(
      "the report",
      async () => report.exec(launched.getOutput())?.[1],
    );
    process.kill(launched.nodePids[1]!, "SIGTERM");
    await eventually("node 1 to exit", async () => !isRunning(launched.nodePids[1]!));
    const args = flags
      .replace("MEMBER:PORT", formatAddress(first!))
      .replace("HOST:PORT", formatAddress(second!))
      .replace("EMPTY_DIR", tempDir());
    await new Subprocess([mainScript, ...args.split(" ")]).prints("this node can now vote");
    expect(launched.getOutput()).not.toContain("Node 0 has not joined");
  });

  test("prints a link for each node, which logs in and does not expire", async () => {
    const launched = await launchTwo();
    const links = launched.getOutput().match(/http:\S+#token=\S+/g) ?? [];
    expect(new Set(links.map((link) => new URL(link).port)).size).toBe(2);
    for (const link of links) {
      expect(link).toContain(`#token=${Number.MAX_SAFE_INTEGER}.`);
      const keys = new URL("api/keys", link);
      expect((await fetch(keys)).status).toBe(403);
      expect((await fetch(keys, { headers: toAuthorization(link) })).status).toBe(200);
    }
  });

  test("names the setting that disables the admin UI", async () => {
    const launched = await launchTwo(undefined, async () => ["-n", "2", "--set", "adminPort=0"]);
    expect(launched.getOutput()).toContain("Admin UI: disabled by adminPort=0\n");
  });

  test("uses TLS when certificates are configured", async () => {
    const launched = await launchTwo(undefined, async (dir) => {
      const [nodes, certs] = [path.join(dir, "nodes.conf"), path.join(dir, "certs")];
      await writeConfigWithFreePorts(nodes, 2);
      for (const args of [`init ${certs}`, `node ${certs} -f ${nodes}`, `client ${certs} me`])
        await runInTerminal(cert, args.split(" "));
      return ["--certs", certs];
    });
    const tls = path.join(path.dirname(launched.nodesFile), "certs", "me");
    const clerk = new Clerk(launched.nodesFile, { timeoutMs: waitTimeoutMs, tls });
    await clerk.put("x", "1");
    expect((await clerk.status()).map(({ status }) => status?.insecure)).toEqual([false, false]);
    await clerk.close();
  });

  test("started in the background keeps running after its shell exits", async () => {
    const inBackground = '"$0" "$@" & sleep 2';
    const launched = await launchTwo(["sh", "-c", inBackground, process.execPath, mainScript]);
    await launched.ended;
    const clerk = new Clerk(launched.nodesFile, { timeoutMs: waitTimeoutMs });
    await clerk.put("x", "1");
    await clerk.close();
    expect(launched.nodePids.every(isRunning)).toBe(true);
  });
});
