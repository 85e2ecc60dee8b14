/** Runs the setup commands of docs/guides/cluster.md. A directory and a loopback address stand for each machine. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { expect, test } from "vitest";
import { closeLater } from "../support/cleanup.js";
import { freePorts } from "../support/freePorts.js";
import { mprpcScript, root } from "../support/processCluster.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

const standIns = {
  npm: "",
  npx: `shift; exec "${process.execPath}" "${mprpcScript}" "$@"`,
  scp: 'cp -R "$2" "../${3%:}/"',
  ssh: 'cd "../$1"; shift; exec "$@"',
};

test("fewer than ten commands set up three secured machines", async ({ skip }) => {
  if (process.platform !== "linux") skip("only Linux has multiple loopback addresses");
  const [port] = await freePorts(1);
  const page = (await readFile(path.join(root, "docs/guides/cluster.md"), "utf8"))
    .replaceAll("10.0.0.", "127.0.0.")
    .replaceAll("29016", `${port}`);
  const [configFile, script] = [...page.matchAll(/^```\w*\n(.*?)\n```$/gms)].map(
    ([, text]) => text!,
  );
  const commands = script!.split("\n");
  expect(commands.length).toBeLessThan(10);
  expect(script).not.toMatch(/&&|[;|]/);

  const dir = tempDir();
  for (const name of ["bin", "own", "127.0.0.1", "127.0.0.2", "127.0.0.3"])
    await mkdir(path.join(dir, name));
  for (const [name, code] of Object.entries(standIns))
    await writeFile(path.join(dir, "bin", name), `#!/bin/sh -e\n${code}\n`, { mode: 0o755 });
  const PATH = `${path.join(dir, "bin")}:${process.env["PATH"]}`;
  const options = { cwd: path.join(dir, "own"), env: { PATH, KV_ADMIN_PORT: "0" } };
  await writeFile(path.join(options.cwd, "nodes.conf"), configFile!);
  const run = async (command: string): Promise<string> =>
    (await execute("sh", ["-c", command], options)).stdout;

  for (const command of commands) {
    if (!command.endsWith("&")) await run(command);
    else {
      const args = ["-c", `exec ${command.slice(0, -1)}`];
      const node = spawn("sh", args, { ...options, stdio: ["ignore", "ignore", "inherit"] });
      const exited = once(node, "exit");
      closeLater(async () => {
        node.kill("SIGKILL");
        await exited;
      });
    }
  }

  expect(await run("npx mprpc kv get x -f nodes.conf --certs certs/root")).toBe("1");
  await run("mkdir anonymous; cp certs/ca.crt anonymous");
  await expect(run("npx mprpc kv get x -f nodes.conf --certs anonymous")).rejects.toThrow(
    "certificate",
  );
  expect(await run("find ../127.* -name ca.key -o -name cluster.key")).toBe("");
});
