import { spawn, spawnSync } from "node:child_process";
import path from "node:path";
import { expect, it } from "vitest";
import { root } from "../../../support/processCluster.js";
import { reportMissing } from "../../../support/tools.js";

/** Runs `network.netns.ts`, which needs root and the commands `unshare`, `ip` and `nsenter`. */

const vitest = path.join(root, "node_modules/vitest/vitest.mjs");
/** Probes every capability that the tests need. The interfaces are destroyed with the namespace. */
const attempt =
  "ip link add br0 type bridge && ip link add v0 type veth peer name v1 && " +
  "nsenter --net --target $$ true";
const { status, stderr } = spawnSync("unshare", ["--net", "bash", "-c", attempt]);
const isPossible = status === 0;
if (!isPossible) {
  const why = stderr?.toString().trim().split("\n").at(-1) ?? "";
  reportMissing(
    `cannot create network namespaces: ${why === "" ? "unshare is not on the PATH" : why}`,
  );
}

it.runIf(isPossible)(
  "real nodes stay consistent under network partitions",
  async () => {
    const args = ["--net", process.execPath, vitest, "run", "--root", root, "--mode", "netns"];
    const child = spawn("unshare", args, { stdio: ["ignore", "pipe", "pipe"] });
    let output = "";
    const keep = (chunk: Buffer): void => void (output += chunk.toString());
    child.stdout.on("data", keep);
    child.stderr.on("data", keep);
    const code = await new Promise((resolve) => child.once("close", resolve));
    expect({ code, output }).toMatchObject({ code: 0 });
  },
  300_000,
);
