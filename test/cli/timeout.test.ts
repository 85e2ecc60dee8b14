import { writeFile } from "node:fs/promises";
import path from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { clerkDefaults } from "../../clerk/index.js";
import { command as backup } from "../../cli/backup.js";
import { command as member } from "../../cli/member.js";
import { ClusterDescriptor } from "../../proto/index.js";
import { RpcProvider, RpcStatus, type RpcService } from "../../rpc/index.js";
import { shareTempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";

/** The node is busy for longer than the commands wait by default, and then gives a final response. */
const busyMs = clerkDefaults.attemptTimeoutMs + 500;
let firstCallAt: number | undefined;

const busyCluster: RpcService = {
  descriptor: ClusterDescriptor,
  callMethod(_method, controller, _request, done) {
    firstCallAt ??= performance.now();
    if (performance.now() < firstCallAt + busyMs)
      controller.setFailed("busy", RpcStatus.UNAVAILABLE);
    else controller.setFailed("worth the wait", RpcStatus.PERMISSION_DENIED);
    done(null);
  },
};

const provider = new RpcProvider();
const directory = shareTempDir();
let nodes: string;

beforeAll(async () => {
  provider.notifyService(busyCluster);
  const { port } = await provider.run("127.0.0.1", 0);
  nodes = path.join(directory, "nodes.conf");
  await writeFile(nodes, `node0ip=127.0.0.1\nnode0port=${port}\n`);
});
afterAll(() => provider.close(0));

test.concurrent.each([
  ["backup", () => runInTerminal(backup, [path.join(directory, "x.backup"), ...options()])],
  ["member list", () => runInTerminal(member, ["list", ...options()])],
])("%s honors --timeout", async (_name, run) => {
  expect((await run()).err).toContain("worth the wait");
});

function options(): string[] {
  return ["-f", nodes, "--timeout", "10000000"];
}
