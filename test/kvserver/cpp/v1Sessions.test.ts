import path from "node:path";
import * as fc from "fast-check";
import { afterEach, beforeEach, describe, expect, it } from "vitest";
import type { KvOptions } from "../../../kvserver/options.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { eventually } from "../../support/eventually.js";
import { tempDir } from "../../support/tempDir.js";
import { getSampleSize } from "../../support/thorough.js";
import { createCommand } from "../commands.js";
import { TestServer } from "../testServer.js";
import { sharedId, V1Process } from "./v1Process.js";

/** Tests protocol v1 clients against a single node that is occasionally restarted. */

let dir: string;
let server: TestServer;
let commandCodec: KvOptions["commandCodec"];
let knownVersion: number;

async function start(options: Partial<KvOptions> = {}): Promise<void> {
  const persister = await WalPersister.open(path.join(dir, "node0"), {
    nodeId: 0,
    segmentBytes: 65_536,
  });
  const raftOptions = { heartbeatMs: 20, minElectionTimeoutMs: 100, maxElectionTimeoutMs: 200 };
  server = new TestServer(persister, {
    options: { commandCodec, ...options },
    raftOptions,
    knownVersion,
  });
  await server.waitForLeadership();
  await eventually("the cluster version", async () => server.raft.clusterVersion === knownVersion);
}

async function restart(): Promise<void> {
  await server.stop();
  await start();
}

beforeEach(() => void (dir = tempDir()));

afterEach(() => server.stop());

/** A C++ clerk process that is connected to whichever server is running. */
function createProcess(clientId: Uint8Array = sharedId): V1Process {
  return new V1Process(() => server.kvServer, clientId);
}

const uniqueId = Buffer.from("unique");

async function sessions(): Promise<number> {
  return (await server.status()).sessions;
}

const step = fc.record({
  clerk: fc.nat(3),
  event: fc.constantFrom(
    "append",
    "append",
    "append",
    "lose reply",
    "reconnect",
    "exit",
    "restart",
  ),
});

describe.each([
  ["compact", 2],
  ["boost", 1],
] as const)("commandCodec=%s", (...mode) => {
  beforeEach(() => void ([commandCodec, knownVersion] = mode));

  describe("a second process with the same ClientId, whose first writes the C++ server drops", () => {
    it("is served after the first has exited, although it sends the same requests", async () => {
      await start();
      for (let process = 0; process < 3; process++) {
        const clerk = createProcess();
        for (let i = 0; i < 3; i++) expect(await clerk.append(`${i};`)).toBe("OK");
        clerk.exit();
      }
      expect(await server.read("log")).toBe("0;1;2;0;1;2;0;1;2;");
      await eventually("all sessions to close", async () => (await sessions()) === 0);
    });

    it("is served concurrently with the first, although it sends the same requests", async () => {
      await start();
      const clerks = [createProcess(), createProcess(), createProcess()];
      for (let i = 0; i < 3; i++)
        expect(await Promise.all(clerks.map((clerk) => clerk.append(`${i};`)))).toEqual(
          clerks.map(() => "OK"),
        );
      expect(await server.read("log")).toBe("0;0;0;1;1;1;2;2;2;");
    });

    it("is served when the node restarts while both are writing", async () => {
      await start();
      const [one, other] = [createProcess(), createProcess()];
      await one.append("a1;");
      await one.append("a2;");
      await other.append("b1;");
      await restart();
      for (const clerk of [one, other]) clerk.reconnect();
      await other.append("b2;");
      await one.append("a3;");
      expect(await server.read("log")).toBe("a1;a2;b1;b2;a3;");
    });

    it("is not mistaken for a retry of a process that lost its node", async () => {
      await start();
      const vanished = createProcess();
      await vanished.append("a;");
      await restart();
      await createProcess().append("a;");
      expect(await server.read("log")).toBe("a;a;");
    });

    it("is not mistaken for a retry after a read on the same connection", async () => {
      await start();
      for (let process = 0; process < 2; process++) {
        const clerk = createProcess();
        await clerk.get();
        await clerk.append("a;");
        clerk.reconnect();
      }
      expect(await server.read("log")).toBe("a;a;");
    });
  });

  describe("a retried request", () => {
    it.each([sharedId, uniqueId])("is applied once on the same connection: %s", async (id) => {
      await start();
      const clerk = createProcess(id);
      await Promise.all([clerk.append("a;"), clerk.retry("a;")]);
      await clerk.retry("a;");
      expect(await server.read("log")).toBe("a;");
    });

    it("is applied once on another connection, before or after it was applied", async () => {
      await start();
      const clerk = createProcess(uniqueId);
      const first = clerk.append("a;");
      clerk.reconnect();
      await Promise.all([first, clerk.retry("a;")]);
      clerk.reconnect();
      await clerk.retry("a;");
      await clerk.append("b;");
      expect(await server.read("log")).toBe("a;b;");
      expect(await sessions()).toBe(1);
    });

    it("is applied once on a later leader, after writes from another process", async () => {
      await start();
      const clerk = createProcess(uniqueId);
      await clerk.append("a;");
      await restart();
      const other = createProcess();
      await other.append("b;");
      await other.append("c;");
      clerk.reconnect();
      expect(await clerk.retry("a;")).toBe("OK");
      expect(await server.read("log")).toBe("a;b;c;");
    });

    it("is applied once after a snapshot has replaced the log", async () => {
      await start({ snapshotLogBytes: 5_000, trailingEntries: 0 });
      const clerk = createProcess(uniqueId);
      await clerk.append("a;");
      const other = createProcess();
      for (let i = 0; i < 30; i++) await other.append("x".repeat(300), `other${i}`);
      await eventually("a snapshot", async () => server.raft.status().snapshotIndex > 5);
      await restart();
      clerk.reconnect();
      expect(await clerk.retry("a;")).toBe("OK");
      expect(await server.read("log")).toBe("a;");
    });
  });

  it("every write of every unique client is applied exactly once under random faults", async () => {
    await start();
    let run = 0;
    let births = 0;
    const spawn = () => createProcess(Buffer.from(`client ${++births}`));
    await fc.assert(
      fc.asyncProperty(fc.array(step, { minLength: 5, maxLength: 30 }), async (steps) => {
        const key = `log ${run++}`;
        const clerks = [0, 1, 2, 3].map(spawn);
        const expected: string[] = [];
        for (const { clerk: at, event } of steps) {
          const clerk = clerks[at]!;
          const mark = `${at};`;
          if (event === "restart") {
            await restart();
            for (const each of clerks) each.reconnect();
          } else if (event === "exit") {
            clerk.exit();
            clerks[at] = spawn();
          } else if (event === "reconnect") clerk.reconnect();
          else {
            const first = clerk.append(mark, key);
            if (event === "lose reply") {
              clerk.reconnect();
              await clerk.retry(mark, key);
            }
            await first;
            expected.push(mark);
          }
        }
        for (const clerk of clerks) clerk.exit();
        expect((await server.read(key)).split(";").toSorted()).toEqual(
          expected.join("").split(";").toSorted(),
        );
      }),
      { numRuns: getSampleSize(20) },
    );
  });
});

it("a retry is deduplicated across the cluster version upgrade", async () => {
  [commandCodec, knownVersion] = ["boost", 1];
  await start();
  const clerk = createProcess(uniqueId);
  await clerk.append("a;");
  await clerk.append("b;");
  [commandCodec, knownVersion] = ["compact", 2];
  await restart();
  clerk.reconnect();
  expect(await clerk.retry("b;")).toBe("OK");
  await clerk.append("c;");
  expect(await server.read("log")).toBe("a;b;c;");
  expect(await sessions()).toBe(1);
});

/** Starts the node with a log that holds a C++ leader's entry followed by another client's write. */
async function startAfterCppLeader(clientId: Uint8Array): Promise<void> {
  [commandCodec, knownVersion] = ["boost", 1];
  await start();
  const write = { key: Buffer.from("log"), value: Buffer.from("a;"), clientId };
  server.raft.start(createCommand({ operation: "Append", ...write, requestId: 1 }, "boost"));
  await server.putAppend({ Key: "log", Value: "b;", ClientId: "other", RequestId: 1 });
}

describe("a write that is identical to the last one under a C++ leader", () => {
  it("is a retry if the ClientId is unique", async () => {
    await startAfterCppLeader(uniqueId);
    const clerk = createProcess(uniqueId);
    clerk.requestId = 1;
    expect(await clerk.retry("a;")).toBe("OK");
    await clerk.append("c;");
    expect(await server.read("log")).toBe("b;c;");
  });

  it("is applied if it comes from a stock clerk", async () => {
    await startAfterCppLeader(sharedId);
    await createProcess().append("a;");
    expect(await server.read("log")).toBe("b;a;");
  });
});

// The IDs were generated with glibc 2.36.
it.each([
  ["a process's first ID", "a;a;", "171463691516816927778469308861804289383"],
  ["its second ID", "a;a;", "16497604927198853864242383351957747793"],
  ["the other order of evaluation", "a;a;", "180428938384693088616816927771714636915"],
  ["an ID after one call to rand()", "a;a;", "195774779317146369151681692777846930886"],
  ["the last recognized ID", "a;a;", "78209158317360341902186405871449508341"],
  ["the ID after that", "a;", "173603419021864058714495083411397401777"],
  ["a prefix of a stock ID", "a;", "17146369151681692777846930886"],
])("two connections that send the same append with %s store %s", async (_name, expected, id) => {
  [commandCodec, knownVersion] = ["compact", 2];
  await start();
  for (let i = 0; i < 2; i++) await createProcess(Buffer.from(id)).append("a;");
  expect(await server.read("log")).toBe(expected);
});
