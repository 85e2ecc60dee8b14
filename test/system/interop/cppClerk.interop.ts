import { writeFileSync } from "node:fs";
import path from "node:path";
import { afterAll, afterEach, describe, expect, it } from "vitest";
import type { Clerk } from "../../../clerk/index.js";
import { BackgroundLoad } from "../../support/backgroundLoad.js";
import { eventually } from "../../support/eventually.js";
import { startProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { tempDir } from "../../support/tempDir.js";
import { cppHost, CppClerk } from "./cppProcesses.js";
import { cppStartSettings } from "./mixedCluster.js";

/** C++ clerks against a cluster of JS nodes. */

let cluster: ProcessCluster;
let clerk: Clerk;
const cppClerks: CppClerk[] = [];
const total = { operations: 0, restarts: 0, kills: 0 };

async function start(options: readonly string[] = []): Promise<CppClerk> {
  cluster = await startProcesses(3, options, { host: cppHost });
  clerk = cluster.client;
  await cluster.leader();
  return newCppClerk();
}

function newCppClerk(nodesFile = cluster.nodesFile): CppClerk {
  const cppClerk = new CppClerk(nodesFile);
  cppClerks.push(cppClerk);
  return cppClerk;
}

afterEach(async () => {
  for (const { operations } of cppClerks) total.operations += operations;
  await Promise.all(cppClerks.splice(0).map((cppClerk) => cppClerk.kill()));
});

afterAll(() => {
  const { operations, restarts, kills } = total;
  console.log(
    `C++ clerks: ${operations} operations, ${restarts} restarts, ${kills} leaders killed`,
  );
});

/** Restarts a node with SIGTERM. SIGKILL would close its sockets with a FIN, which terminates C++ clerks. */
async function restart(id: number): Promise<void> {
  total.restarts++;
  await cluster.restart(id, "SIGTERM");
  await eventually(
    `node ${id} follows a leader`,
    async () => ((await cluster.status(id))?.leaderId ?? null) !== null,
  );
}

function appendMarks(cppClerk: CppClerk): BackgroundLoad {
  return new BackgroundLoad((index) => cppClerk.append("marks", `${index};`));
}

describe("a C++ clerk", () => {
  it("works with a config file that lists a single follower, also while the leader restarts", async () => {
    await start();
    const follower = ((await cluster.leader()) + 1) % 3;
    const nodesFile = path.join(tempDir(), "follower.conf");
    writeFileSync(nodesFile, `node0ip=${cppHost}\nnode0port=${cluster.ports[follower]}\n`);
    const cppClerk = newCppClerk(nodesFile);
    const marks = Array.from({ length: 100 }, (_, i) => `${i};`);
    await append(cppClerk, ...marks.slice(0, 10));
    expect((await cppClerk.get("log")).value).toBe(marks.slice(0, 10).join(""));
    await Promise.all([append(cppClerk, ...marks.slice(10)), restart(await cluster.leader())]);
    expect((await cppClerk.get("log")).value).toBe(marks.join(""));
  });

  it("puts, appends and gets", async () => {
    const cppClerk = await start();
    for (let i = 0; i < 100; i++) {
      await cppClerk.put(`key${i}`, `a${i}`);
      await cppClerk.append(`key${i}`, `b${i}`);
      expect((await cppClerk.get(`key${i}`)).value).toBe(`a${i}b${i}`);
    }
    expect((await cppClerk.get("none")).value).toBe("");
    expect(await cppClerk.finish()).toMatchObject({ code: 0, rule: "" });
  });

  it("survives a rolling restart, with each write applied exactly once", async () => {
    const cppClerk = await start();
    const load = appendMarks(cppClerk);
    await load.more(20);
    for (let round = 0; round < 3; round++) {
      await restart(await cluster.leader());
      await load.more(20);
    }
    await load.stop();
    expect(await clerk.get("marks")).toBe(load.marks());
    expect(cppClerk.end).toBeNull();
  });

  it("survives a restart of the whole cluster", async () => {
    const cppClerk = await start();
    await cppClerk.put("before", "1");
    await cluster.stopAll("SIGTERM");
    total.restarts += 3;
    const during = cppClerk.put("during", "2");
    cluster.startAll();
    await during;
    expect((await cppClerk.get("before")).value).toBe("1");
    expect((await cppClerk.get("during")).value).toBe("2");
    expect(cppClerk.end).toBeNull();
  });

  it("survives nodes closing its idle connections", async () => {
    const cppClerk = await start(["v1IdleTimeoutMs=100"]);
    for (let i = 0; i < 3; i++) {
      await cppClerk.put("x", `${i}`);
      const idleSince = performance.now();
      await eventually(
        "the idle period to elapse",
        async () => performance.now() - idleSince > 500,
      );
    }
    expect((await cppClerk.get("x")).value).toBe("2");
    expect(cppClerk.end).toBeNull();
  });

  it("reads values of up to 1,017 bytes, and gets no reply for longer ones", async () => {
    const cppClerk = await start();
    await cppClerk.put("fits", "f".repeat(1_017));
    expect((await cppClerk.get("fits")).value).toBe("f".repeat(1_017));
    await cppClerk.put("long", "l".repeat(1_018));
    await cppClerk.put("short", "s");
    let heard = false;
    const long = cppClerk.get("long").then((result) => {
      heard = true;
      return result;
    });
    const short = cppClerk.get("short");
    const since = performance.now();
    await eventually("two rejected attempts", async () => performance.now() - since > 1_200);
    expect(heard).toBe(false);
    expect(cppClerk.end).toBeNull();
    expect(await clerk.get("long")).toBe("l".repeat(1_018));
    // The replies still arrive in order.
    await clerk.put("long", "now-it-fits");
    expect((await long).value).toBe("now-it-fits");
    expect((await short).value).toBe("s");
  });

  it("loses no acknowledged write when the leader is killed, although the FIN may terminate the clerk", async () => {
    const cppClerk = await start();
    const load = appendMarks(cppClerk);
    await load.more(50);
    total.kills++;
    await cluster.stop(await cluster.leader(), "SIGKILL");
    await cluster.leader();
    await load.more(20).catch(() => {});
    await load.stop().catch(() => {});
    expect(["", "a send after the other side's FIN (SIGPIPE)"]).toContain(cppClerk.end?.rule ?? "");
    const marks = await clerk.get("marks");
    expect([load.marks(), load.marks(load.count + 1)]).toContain(marks);
  });
});

async function append(cppClerk: CppClerk, ...values: readonly string[]): Promise<void> {
  for (const value of values) await cppClerk.append("log", value);
}

const expectOwnWrites = async (cppClerk: CppClerk, key: string): Promise<void> => {
  for (let i = 99; i >= 0; i--) {
    await cppClerk.put(key, `${i}`);
    expect((await cppClerk.get(key)).value).toBe(`${i}`);
  }
  await cppClerk.finish();
};

/** All C++ clerks share one client ID, and each process numbers its requests from 1. */
describe.each(["compact", "boost"])("several C++ clerks, commandCodec=%s", (codec) => {
  const options = [`commandCodec=${codec}`, ...cppStartSettings];

  it("read back each value they put, like callerMain: twice sequentially, then two concurrently", async () => {
    await expectOwnWrites(await start(options), "x");
    await expectOwnWrites(newCppClerk(), "x");
    await Promise.all([expectOwnWrites(newCppClerk(), "x"), expectOwnWrites(newCppClerk(), "y")]);
  });

  it("run sequentially without their reused request ids being treated as duplicates", async () => {
    let cppClerk = await start(options);
    for (let process = 0; process < 3; process++) {
      await append(cppClerk, "a;", "b;");
      await cppClerk.finish();
      cppClerk = newCppClerk();
    }
    expect(await clerk.get("log")).toBe("a;b;a;b;a;b;");
  });

  it("run concurrently during leader restarts, with each write applied exactly once", async () => {
    const pair = [await start(options), newCppClerk()];
    const marks = Array.from({ length: 60 }, (_, i) => `${i}`);
    const writing = Promise.all(
      pair.map((cppClerk, who) => append(cppClerk, ...marks.map((mark) => `${who}:${mark};`))),
    );
    for (const least of [20, 60]) {
      await eventually("more writes", async () => {
        const log = await clerk.get("log");
        return (log ?? "").split(";").length > least;
      });
      await restart(await cluster.leader());
    }
    await writing;
    const done = ((await clerk.get("log")) ?? "").split(";").slice(0, -1);
    for (const who of [0, 1])
      expect(done.filter((mark) => mark.startsWith(`${who}:`))).toEqual(
        marks.map((mark) => `${who}:${mark}`),
      );
    expect(done).toHaveLength(120);
    expect(pair.map(({ end }) => end)).toEqual([null, null]);
  });
});
