/** Installs the package into projects that have dependencies, overrides and flags of their own. */

import { writeFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";
import { execute } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";
import { runQuietly } from "../applications/support.js";
import { installed } from "./installed.js";

const quickStart = `import { startNode } from "mprpc-raft";
  const { clerk } = await startNode({ dataDir: "data" });
  console.log(await clerk.add("runs", 1));`;

async function install(
  cwd: string,
  { dependencies = {}, overrides = {} },
  command = ["install"],
): Promise<void> {
  const manifest = {
    dependencies: { ...dependencies, "mprpc-raft": `file:${installed.tarball}` },
    overrides,
  };
  writeFileSync(path.join(cwd, "package.json"), JSON.stringify(manifest));
  await execute("npm", [...command, "--no-audit", "--no-fund", "--prefer-offline"], { cwd });
}

const run = (cwd: string, program: string, ...flags: string[]) =>
  runQuietly([process.execPath, ...flags, "--input-type=module", "--eval", program], cwd);

test("the store and the CA work beside reflect-metadata 0.1 and Keyv 4", async () => {
  const cwd = tempDir();
  const dependencies = { "reflect-metadata": "0.1.13", keyv: "4.5.4", "@peculiar/x509": "3.1.0" };
  await install(cwd, { dependencies });
  expect(await run(cwd, quickStart)).toBe("1\n");
  const cert = [path.join(cwd, "node_modules/.bin/mprpc-raft"), "cert"];
  await runQuietly([...cert, "init", "certs"], cwd);
  expect(await runQuietly([...cert, "client", "certs", "ada"], cwd)).toContain("Created");
});

test.each(["7.5.4", "8.8.0"])(
  "an override of protobufjs with %s fails at import, until the guide's exemption is added",
  async (protobufjs) => {
    const cwd = tempDir();
    await install(cwd, { overrides: { protobufjs } });
    for (const entry of ["", "/clerk", "/rpc", "/grpc", "/kvserver", "/testing"])
      await expect(run(cwd, `import "mprpc-raft${entry}";`)).rejects.toThrow("exempt mprpc-raft");

    const error = await run(cwd, 'await import("mprpc-raft").catch((e) => console.log(e.message))');
    const docs = /"npx mprpc-raft (.*)"/.exec(error)![1]!.split(" ");
    const guide = await runQuietly([path.join(cwd, "node_modules/.bin/mprpc-raft"), ...docs], cwd);
    const { overrides } = JSON.parse(/```json\n([^`]*"overrides"[^`]*)```/.exec(guide)![1]!);
    await install(cwd, { overrides: { ...overrides, protobufjs } }, ["update", "protobufjs"]);
    expect(await run(cwd, quickStart)).toBe("1\n");
  },
);

test("a failed call rejects with its own error under --frozen-intrinsics", async () => {
  const program = `import { MprpcChannel } from "mprpc-raft/rpc";
    import { Health_Stub } from "mprpc-raft/rpc/services";
    const channel = new MprpcChannel({ host: "127.0.0.1", port: 1 });
    console.log(await new Health_Stub(channel).Check({}).catch((error) => error.code));
    channel.close();`;
  const flags = ["--frozen-intrinsics", "--no-warnings"];
  expect(await run(installed.project, program, ...flags)).toBe("UNAVAILABLE\n");
});
