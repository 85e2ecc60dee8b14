import { existsSync } from "node:fs";
import { readdir, writeFile } from "node:fs/promises";
import type { Server } from "node:net";
import path from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { command as certCommand } from "../../../cli/cert.js";
import { command } from "../../../cli/server/serverCommand.js";
import { listenOn } from "../../../lib/freePorts.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { freePorts } from "../../support/freePorts.js";
import { shareTempDir } from "../../support/tempDir.js";
import { runInTerminal } from "../../support/terminal.js";

const dir = shareTempDir();
/** Occupies a port. Also serves as the `--join` seed, which must never be contacted. */
let busy: Server;
let connections = 0;
let ports: { busy: number; free: number };
let directories = 0;

beforeAll(async () => {
  const [busyPort, free] = (await freePorts(2)) as [number, number];
  ports = { busy: busyPort, free };
  busy = (await listenOn(busyPort))!.on("connection", (socket) => {
    connections++;
    socket.destroy();
  });
  await runInTerminal(certCommand, ["init", path.join(dir, "certs")]);
  await runInTerminal(certCommand, ["client", path.join(dir, "certs"), "me"]);
});

afterAll(async () => {
  busy.close();
});

function expand(text: string): string {
  return text
    .replaceAll("BUSY", `${ports.busy}`)
    .replaceAll("FREE", `${ports.free}`)
    .replaceAll("TMP", dir);
}

function newDataDir(): string {
  return path.join(dir, `data${directories++}`);
}

/** Runs `mprpc-raft server`, expects it to fail, and removes the signal handlers that it registered. */
async function failToStart(line: string, dataDir: string): Promise<string> {
  const signals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;
  const before = new Set(signals.flatMap((signal) => process.listeners(signal)));
  const args = [...expand(line).split(" "), "--data-dir", dataDir, "--log-level", "silent"];
  const { code, err } = await runInTerminal(command, args);
  for (const signal of signals)
    for (const added of process.listeners(signal).filter((each) => !before.has(each)))
      process.off(signal, added);
  expect(code).not.toBe(0);
  return err;
}

describe("--join contacts no member and writes nothing", () => {
  test.each([
    ["--listen 0.0.0.0:FREE", "the new node would listen on 0.0.0.0 without encryption"],
    ["--listen 127.0.0.1:BUSY", "can't listen on 127.0.0.1:BUSY: port is in use"],
    ["--listen 192.0.2.1:FREE --set plaintextPeers=true", "can't listen on 192.0.2.1:FREE"],
    ["--listen no-such-host.invalid:FREE", "no-such-host.invalid"],
    ["--listen 127.0.0.1:FREE,127.0.0.1:1", "--listen takes one address"],
    ["--listen 127.0.0.1:FREE --set etcdPort=BUSY", "etcdPort: can't listen on 127.0.0.1:BUSY"],
    ["--listen 127.0.0.1:FREE --set etcdPort=FREE", "etcdPort: can't listen on 127.0.0.1:FREE"],
    ["--listen 127.0.0.1:FREE --set etcdPort=-1 --set etcdHost=0.0.0.0", "etcdHost"],
    ["--listen 127.0.0.1:FREE --certs TMP/certs/me", "not a node certificate"],
    ["--listen 127.0.0.1:FREE --advertise 0.0.0.0:FREE", "other nodes can't connect to 0.0.0.0"],
    [
      "--listen 127.0.0.1:FREE --set commandCodec=boost",
      "not supported in a cluster with C++ nodes",
    ],
    ["--listen 127.0.1.1:FREE --join 192.0.2.1:1", "--listen: 127.0.1.1 is a loopback address"],
    [
      "--listen 127.0.0.1:FREE --advertise localhost:1 --join 192.0.2.1:1",
      "--advertise: localhost:1 is a loopback",
    ],
    ["--learner --replace 1", "--learner and --replace are mutually exclusive"],
  ])("%s", async (flags, message) => {
    const dataDir = newDataDir();
    const line = `--join 127.0.0.1:BUSY ${flags}`;
    expect(await failToStart(line, dataDir)).toContain(expand(message));
    expect(connections).toBe(0);
    expect(existsSync(dataDir)).toBe(false);
  });

  test("when its default port, 29016, is in use", async () => {
    // The test also works if another process already holds the port.
    const blocker = await listenOn(29_016);
    const line = "--join 127.0.0.1:BUSY";
    const err = await failToStart(line, newDataDir());
    blocker?.close();
    expect(err).toMatch(/:29016: port is in use.* --listen HOST:PORT/);
  });
});

describe("--rebuild leaves the data directory in place", () => {
  test.each([
    ["node0port=BUSY node1ip=127.0.0.1 node1port=1", "port is in use"],
    ["node0port=FREE node1ip=127.0.0.1 node1port=1 etcdPort=BUSY", "etcdPort: can't listen"],
    ["node0port=FREE", "node 0 is the only voter"],
    ["node0port=FREE node1ip=127.0.0.1 node1port=1", "node 0 is needed for a quorum"],
    [
      "node0port=FREE node1ip=127.0.0.1 node1port=1",
      "with the directories of both voters. Only if other voters have a leader",
    ],
  ])("%s", async (lines, message) => {
    const dataDir = newDataDir();
    const options = { nodeId: 0, newNodeVotes: true, segmentBytes: 65_536 };
    const persister = await WalPersister.open(path.join(dataDir, "node0"), options);
    await new Promise<void>((resolve) =>
      persister.save({ hardState: { term: 1, votedFor: 0 }, entries: [] }, resolve),
    );
    await persister.close();
    const config = expand(`node0ip=127.0.0.1 ${lines}`).replaceAll(" ", "\n");
    await writeFile(path.join(dir, "nodes.conf"), config);
    const line = "-f TMP/nodes.conf -i 0 --rebuild";
    expect(await failToStart(line, dataDir)).toContain(message);
    expect(await readdir(dataDir)).toEqual(["node0"]);
  });
});

test.each([
  ["-f TMP/new.conf -n 3 --set colour=red", "unknown setting colour"],
  ["-f TMP/new.conf -n 3 --certs TMP/certs", "-n and --certs are mutually exclusive"],
  ["-f nodes.conf --set colour=red", "unknown setting colour"],
  ["-f TMP/one.conf -i 0 --set colour=red", "unknown setting colour"],
])("%s creates no config file", async (line, message) => {
  await writeFile(path.join(dir, "one.conf"), "node0ip=127.0.0.1\nnode0port=1\n");
  const dataDir = newDataDir();
  expect(await failToStart(line, dataDir)).toContain(message);
  expect([existsSync(dataDir), existsSync(path.join(dir, "new.conf"))]).toEqual([false, false]);
});
