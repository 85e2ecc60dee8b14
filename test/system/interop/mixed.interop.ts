import { describe, expect, it } from "vitest";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest } from "../../support/fixtures.js";
import { type Kind, type ProcessCluster } from "../../support/processCluster.js";
import { CppClerk } from "./cppProcesses.js";
import { missingPuts, ensureJsLeader, ensureCppLeader } from "./leadership.js";
import { Load, ClerkWriter, CppWriter } from "./load.js";
import { createMixedCluster, getNodeIds } from "./mixedCluster.js";

/** Clusters of C++ nodes and JS nodes, with C++ clerks and JS clerks. */

let cluster: ProcessCluster;
let load: Load;
let cppClerk: CppWriter;

async function start(...kinds: readonly Kind[]): Promise<void> {
  cluster = await createMixedCluster(kinds);
  cluster.startAll();
  await cluster.leader();
  cppClerk = new CppWriter("cpp", cluster.nodesFile);
  load = closeAfterTest(
    new Load([
      ...ClerkWriter.together(["a", "b", "c"], cluster.nodes),
      ...ClerkWriter.together(["d"], cluster.nodes),
      cppClerk,
    ]),
  );
  await load.more(30);
}

async function jsFollower(): Promise<number> {
  const leader = await cluster.leader();
  return getNodeIds(cluster, "js").find((id) => id !== leader)!;
}

/** @returns the missing puts and the processes that exited unexpectedly. */
async function finish(what: string): Promise<string[]> {
  const missing = await missingPuts(cluster, load);
  const { failovers, starts, stops, pauses } = cluster.counts;
  console.log(
    `${what}: ${load.acknowledged} puts (${cppClerk.acknowledged} by C++ clerks), ${failovers} failovers, ` +
      `${starts} starts, ${stops} stops, ${pauses} pauses, ` +
      `${cluster.exits.length} C++ leaders exited on a slow put, ${cppClerk.finExits} C++ clerks on a FIN`,
  );
  return [...missing, ...cluster.unexpectedExits, cppClerk.unexpectedExit].filter(
    (text) => text !== "",
  );
}

describe("one C++ node and two JS nodes", () => {
  it("all store the first put of each C++ clerk process under a JS leader", async () => {
    cluster = await createMixedCluster(["cpp", "js", "js"]);
    cluster.startAll();
    await ensureJsLeader(cluster);
    for (const value of ["one", "two", "one"]) {
      const process = new CppClerk(cluster.nodesFile);
      await process.put("key", value);
      await process.finish();
      expect(await cluster.client.get("key")).toBe(value);
      await eventually(`"${value}" on the C++ node`, async () => {
        const cppNode = cluster.cppNode(0);
        return cppNode.role !== "starting" && (await cppNode.pairs()).get("key") === value;
      });
    }
    expect(cluster.unexpectedExits).toEqual([]);
  });

  it("alternate as leader without losing a put", async () => {
    await start("cpp", "js", "js");
    await ensureCppLeader(cluster, load);
    await load.more(50);
    // JS followers restart under a C++ leader.
    const follower = await jsFollower();
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      await cluster.restart(follower, signal);
      await load.more(50);
    }
    // A slow put may have ended the C++ leader, and the pause would then leave no quorum.
    await ensureCppLeader(cluster, load);
    cluster.pause(follower);
    await load.more(20);
    cluster.resume(follower);
    await load.more(50);
    // The C++ node follows a JS leader, and restarts without data.
    await ensureJsLeader(cluster);
    await load.more(100);
    for (const signal of ["SIGTERM", "SIGKILL"] as const) {
      await cluster.restart(await cluster.leader(), signal);
      await ensureJsLeader(cluster);
      await load.more(100);
    }
    await cluster.restart(0);
    await ensureJsLeader(cluster);
    await load.more(100);
    await ensureCppLeader(cluster, load);
    await load.more(50);
    expect(await finish("1 C++ node and 2 JS nodes")).toEqual([]);
  });
});

describe("two C++ nodes and one JS node", () => {
  it("alternate as leader without losing a put", async () => {
    await start("cpp", "cpp", "js");
    for (let round = 0; round < 2; round++) {
      await ensureCppLeader(cluster, load);
      await load.more(50);
      for (const signal of ["SIGTERM", "SIGKILL"] as const) {
        await cluster.restart(2, signal);
        await load.more(50);
      }
      await ensureCppLeader(cluster, load);
      cluster.pause(2);
      await load.more(20);
      cluster.resume(2);
      await load.more(50);
      const leader = await ensureJsLeader(cluster);
      expect(leader).toBe(2);
      await load.more(100);
      // A C++ node restarts without data; the JS leader waits until it is ready.
      await cluster.restart(round);
      await ensureJsLeader(cluster);
      await load.more(100);
    }
    expect(await finish("2 C++ nodes and 1 JS node")).toEqual([]);
  });
});
