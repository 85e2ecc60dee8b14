import { writeFile } from "node:fs/promises";
import { expect, test } from "vitest";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import { freePorts } from "../support/freePorts.js";
import { execute } from "../support/subprocess.js";
import { tempDir } from "../support/tempDir.js";

test("the four layers form a cluster that keeps its data across a restart", async () => {
  const dir = tempDir();
  const nodes = (await freePorts(3)).map((port) => ({ host: "127.0.0.1", port }));
  await writeFile(`${dir}/nodes.conf`, formatConfigFile(nodes));
  const args = ["dist/examples/layers/main.js", `${dir}/nodes.conf`, dir];
  expect((await execute(process.execPath, args)).stdout).toBe("run 1: x\n");
  expect((await execute(process.execPath, args)).stdout).toBe("run 2: xx\n");
});
