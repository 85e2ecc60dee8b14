import { writeFile } from "node:fs/promises";
import path from "node:path";
import { afterAll, beforeAll, expect, test } from "vitest";
import { command as backup } from "../../cli/backup.js";
import { command as member } from "../../cli/member.js";
import { command as top } from "../../cli/top.js";
import { ClusterDescriptor } from "../../proto/index.js";
import { RpcProvider, RpcStatus, type RpcService } from "../../rpc/index.js";
import { runInTerminal } from "../support/terminal.js";
import { shareTempDir } from "../support/tempDir.js";

/** The timeout of each member list request, in ms. */
const waits: number[] = [];

const busyCluster: RpcService = {
  descriptor: ClusterDescriptor,
  callMethod(_method, controller, _request, done) {
    waits.push(controller.remainingMs());
    controller.setFailed("busy", RpcStatus.UNAVAILABLE);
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

test.each([
  ["backup", () => runInTerminal(backup, [path.join(directory, "x.backup"), ...options()])],
  ["member list", () => runInTerminal(member, ["list", ...options()])],
  ["top", () => runInTerminal(top, options())],
])("%s honors --timeout", async (_name, run) => {
  waits.length = 0;
  expect(await run()).toMatchObject({ code: 1 });
  expect(Math.max(...waits)).toBeGreaterThan(1_000_000);
});

function options(): string[] {
  return ["-f", nodes, "--timeout", "10000000"];
}
