import { createServer, type Server, type Socket } from "node:net";
import { describe, expect, it } from "vitest";
import {
  AppendEntriesReplyCodec,
  RequestVoteReplyCodec,
  type raftRpcProctoc,
} from "../../../proto/index.js";
import { ByteWriter } from "../../../rpc/byteWriter.js";
import { eventually } from "../../support/eventually.js";
import { closeAfterTest, createProcesses } from "../../support/fixtures.js";
import type { ProcessCluster } from "../../support/processCluster.js";
import { cppHost, type CppNode } from "./cppProcesses.js";
import { parseFrames, type SeenRequest } from "./seenRequests.js";

/** Verifies that the C++ stand-in in `cpp/` behaves like the original as a leader. */

type AppendReply = raftRpcProctoc.AppendEntriesReply.$Properties;

/** Grants every vote and sends scripted AppendEntries replies. */
class FakeFollower {
  readonly appends: SeenRequest[] = [];
  /** Null sends no reply; "end" closes the connection with a FIN. */
  respond: (request: SeenRequest) => AppendReply | null | "end" = () => null;
  readonly #server: Server;
  readonly #sockets = new Set<Socket>();

  constructor() {
    this.#server = createServer({ noDelay: true }, (socket) => {
      this.#sockets.add(socket);
      socket.on("error", () => {});
      socket.on("data", (chunk: Buffer) => {
        for (const { request } of parseFrames(chunk).frames) this.#take(request, socket);
      });
    });
  }

  listen(port: number): Promise<void> {
    return new Promise((resolve) => this.#server.listen(port, cppHost, resolve));
  }

  close(): void {
    for (const socket of this.#sockets) socket.destroy();
    this.#server.close();
  }

  #take(request: SeenRequest, socket: Socket): void {
    const writer = new ByteWriter();
    if (request.method === "RequestVote") {
      const vote = { Term: request.term!, VoteGranted: true, VoteState: 3 };
      RequestVoteReplyCodec.encode(vote, writer);
      socket.write(writer.finish());
      return;
    }
    this.appends.push(request);
    const respond = this.respond(request);
    if (respond === "end") socket.end();
    if (respond === null || respond === "end") return;
    AppendEntriesReplyCodec.encode({ Term: request.term!, ...respond }, writer);
    socket.write(writer.finish());
  }
}

let cluster: ProcessCluster;
let node: CppNode;
let followers: FakeFollower[] = [];

/** Makes node 0 the leader of two fake followers. */
async function lead(respond: FakeFollower["respond"]): Promise<void> {
  cluster = await createProcesses(["cpp", "cpp", "cpp"]);
  followers = [new FakeFollower(), new FakeFollower()].map(closeAfterTest);
  for (const [i, follower] of followers.entries()) {
    follower.respond = respond;
    await follower.listen(cluster.ports[i + 1]!);
  }
  node = cluster.start(0) as CppNode;
  await eventually(
    "the node to become leader",
    async () => node.output.includes("leader") || !node.running,
  );
}

/** Starts a put, and ignores its outcome. */
function put(): void {
  const clerk = cluster.clerk({}, [cluster.nodes[0]!]);
  clerk.put("key", "value", { timeoutMs: 2_000 }).catch(() => {});
}

const taken: AppendReply = { Success: true, AppState: 1 };

describe("a C++ leader", () => {
  it.each([
    ["0", 0],
    ["beyond the end of its log", 2],
  ])("exits when UpdateNextIndex is %s", async (_name, UpdateNextIndex) => {
    await lead(() => ({ Success: false, AppState: 1, UpdateNextIndex }));
    expect((await node.exited).rule).toContain(`UpdateNextIndex ${UpdateNextIndex}`);
  });

  it("survives UpdateNextIndex -100 and resends all entries in every round", async () => {
    await lead(() => ({ Success: false, AppState: 1, UpdateNextIndex: -100 }));
    const [follower] = followers;
    await eventually("many rounds", async () => follower!.appends.length > 10);
    follower!.respond = () => null;
    put();
    const withEntry = (): SeenRequest[] =>
      follower!.appends.filter(({ append }) => append!.Entries.length === 1);
    await eventually("the entry to be resent repeatedly", async () => withEntry().length > 5);
    expect(withEntry().every(({ append }) => append!.PrevLogIndex === 0)).toBe(true);
  });

  it("ignores a success with AppState 0, and exits when a put is not committed within 500 ms", async () => {
    await lead(() => ({ Success: true, AppState: 0 }));
    put();
    expect((await node.exited).rule).toBe("a put was not committed within 500 ms");
  });

  it("treats a FIN as an empty reply and keeps running", async () => {
    await lead(() => "end");
    const [follower] = followers;
    await eventually("many rounds", async () => follower!.appends.length > 10);
    expect(node.end).toBeNull();
    for (const each of followers) each.respond = () => taken;
    const clerk = cluster.clerk({}, [cluster.nodes[0]!]);
    await clerk.put("key", "value");
    expect(await clerk.get("key")).toBe("value");
  });
});
