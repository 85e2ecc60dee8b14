import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { describe, expect, it, onTestFinished } from "vitest";
import { AppendEntriesArgsCodec } from "../../../proto/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { frame } from "../../rpc/wireFrames.js";
import { eventually } from "../../support/eventually.js";
import { createProcesses } from "../../support/fixtures.js";
import { cppHost, fastStartup, type CppNode } from "./cppProcesses.js";

/**
 * Verifies that the C++ stand-in in `cpp/` responds like the original, which the other interop tests rely on.
 * `follower.json` holds responses recorded from an isolated original node.
 */

interface FollowerVector {
  readonly maxraftstate: number;
  readonly method: string;
  readonly description: string;
  readonly requestHex: string;
  readonly response: string | { readonly Term: number };
  readonly responseHex: string | null;
}

const followerFile = new URL("vectors/follower.json", import.meta.url);
const { vectors } = JSON.parse(readFileSync(followerFile, "utf8")) as {
  vectors: FollowerVector[];
};

/** Starts node 0 of a three-node cluster, without its peers. */
async function startLoneNode(maxStateBytes = -1): Promise<{ node: CppNode; sendRaw: SendRaw }> {
  const cluster = await createProcesses(["cpp", "cpp", "cpp"], [], {
    cpp: { ...fastStartup, maxStateBytes },
  });
  const node = cluster.start(0) as CppNode;
  await node.ready();
  return { node, sendRaw: createRawSender(cluster.ports[0]!) };
}

/**
 * Writes `pieces` in order and returns the response once `enoughBytes` have arrived or after a short idle timeout (an
 * isolated node soon starts an election).
 */
type SendRaw = (pieces: readonly Buffer[], enoughBytes?: number) => Promise<Buffer>;

const silenceMs = 150;

function createRawSender(port: number): SendRaw {
  return async (pieces, enoughBytes = Infinity) => {
    const socket = connect({ host: cppHost, port, noDelay: true });
    onTestFinished(() => void socket.destroy());
    let received = Buffer.alloc(0);
    let heardAt = performance.now();
    socket.on("data", (chunk: Buffer) => {
      received = Buffer.concat([received, chunk]);
      heardAt = performance.now();
    });
    socket.on("error", () => {});
    for (const piece of pieces) {
      if (piece !== pieces[0]) await sleep(20);
      socket.write(piece);
    }
    while (received.length < enoughBytes && performance.now() - heardAt < silenceMs) await sleep(5);
    return received;
  };
}

function isFatal(vector: FollowerVector): boolean {
  return typeof vector.response === "string" && vector.response.startsWith("NODE DIED");
}

/** These requests were recorded against a fresh node. */
const firstOnes = ["stale term 1", "entry 1 alone, committed at once"];

function groupVectors(all: readonly FollowerVector[]): FollowerVector[][] {
  const groups: FollowerVector[][] = [];
  all.forEach((vector, index) => {
    const before = all[index - 1];
    const fresh =
      before === undefined ||
      isFatal(before) ||
      before.maxraftstate !== vector.maxraftstate ||
      firstOnes.includes(vector.description);
    if (fresh) groups.push([]);
    groups.at(-1)!.push(vector);
  });
  return groups;
}

function requestFrame(service: string, method: string, args: Buffer): Buffer {
  return frame({ service_name: Buffer.from(service), method_name: Buffer.from(method) }, args);
}

function heartbeat(term: number): Buffer {
  const writer = new ByteWriter();
  AppendEntriesArgsCodec.encode({ Term: term, LeaderId: 1 }, writer);
  return requestFrame("raftRpc", "AppendEntries", writer.finish());
}

/** Returns the reply, or the node's exit reason. */
async function outcomeOf(node: CppNode, sendRaw: SendRaw, vector: FollowerVector): Promise<string> {
  const request = Buffer.from(vector.requestHex, "hex");
  if (!isFatal(vector)) {
    const bytes = vector.responseHex === null ? Infinity : vector.responseHex.length / 2;
    return (await sendRaw([request], bytes)).toString("hex");
  }
  // Some requests terminate the node only when resent after it has taken a snapshot.
  const end = await eventually("the node to exit", async () => {
    if (node.running) await sendRaw([request], 1);
    return node.end ?? undefined;
  });
  return `ended: ${end.rule}`;
}

describe("a C++ follower", () => {
  it.each(groupVectors(vectors).map((group) => [group.at(-1)!.description, group] as const))(
    "responds like the original, up to '%s'",
    async (_name, group) => {
      const { node, sendRaw } = await startLoneNode(group[0]!.maxraftstate);
      const { description, response } = group[0]!;
      if (description.startsWith("stale") && typeof response !== "string")
        await sendRaw([heartbeat(response.Term)], 1);
      for (const vector of group) {
        const expected = isFatal(vector)
          ? /^ended: ./
          : new RegExp(`^${vector.responseHex ?? ""}$`);
        const { description: what } = vector;
        expect([what, await outcomeOf(node, sendRaw, vector)]).toEqual([
          what,
          expect.stringMatching(expected),
        ]);
        const committed = /^entry (\d+) alone, committed at once$/.exec(what)?.[1];
        if (committed === undefined) continue;
        // Wait before sending the next entry, so that each entry gets its own snapshot.
        const index = Number(committed);
        await eventually("its snapshot", async () => node.snapshotIndex === index);
      }
    },
  );

  it("exits on a Raft request that arrives before it is ready", async () => {
    const cluster = await createProcesses(["cpp", "cpp", "cpp"], [], { cpp: {} });
    const node = cluster.start(0) as CppNode;
    const sendRaw = createRawSender(cluster.ports[0]!);
    await eventually(
      "the node to exit",
      async () => (await sendRaw([heartbeat(1)], 1), !node.running),
    );
    expect(node.end?.rule).toContain("before it is ready");
  });
});

describe("a C++ server", () => {
  it("responds only to the first of two pipelined requests", async () => {
    const { sendRaw } = await startLoneNode();
    const twice = Buffer.concat([heartbeat(1000), heartbeat(1001)]);
    expect((await sendRaw([twice])).toString("hex")).toBe("08e80710012001");
    expect((await sendRaw([heartbeat(1000)])).toString("hex")).toBe("08e80710012001");
  });

  it("drops a fragmented request and serves the next one on the same connection", async () => {
    const { sendRaw } = await startLoneNode();
    const request = heartbeat(1000);
    const pieces = [request.subarray(0, 10), request.subarray(10)];
    // A busy node may receive both fragments in one read, in which case it responds.
    const isDropped = await eventually(
      "no reply",
      async () => (await sendRaw(pieces)).length === 0,
    );
    expect(isDropped).toBe(true);
    const replies = await eventually("one reply", async () => {
      const received = await sendRaw([...pieces, request]);
      return received.length === 7 && received.toString("hex");
    });
    expect(replies).toBe("08e80710012001");
  });

  it.each([
    ["an unknown service", requestFrame("otherRpc", "AppendEntries", Buffer.alloc(0))],
    ["an unknown method", requestFrame("kvServerRpc", "OpenSession", Buffer.alloc(0))],
    ["garbage", Buffer.from("ffffffffffff", "hex")],
    [
      "arguments that don't parse",
      requestFrame("raftRpc", "RequestVote", Buffer.from("ff", "hex")),
    ],
  ])("ignores %s and keeps running", async (_name, request) => {
    const { sendRaw } = await startLoneNode();
    // A busy node may read both requests at once, and then drops the second.
    const replies = await eventually("a reply", async () => {
      const received = await sendRaw([request, heartbeat(1000)]);
      return received.length > 0 && received;
    });
    expect(replies.toString("hex")).toBe("08e80710012001");
  });
});
