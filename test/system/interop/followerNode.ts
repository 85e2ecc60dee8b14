import { mkdtemp, rm } from "node:fs/promises";
import { connect, type Socket } from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { realEnvironment } from "../../../lib/environment.js";
import { silentLogger, type Logger } from "../../../lib/logger.js";
import { ApplyChan } from "../../../raft/applyChan.js";
import { CppNodeAddresses } from "../../../raft/cpp/cppNodeAddresses.js";
import { CppRaftService } from "../../../raft/cpp/cppRaftService.js";
import { WalPersister } from "../../../raft/persister/walPersister.js";
import { Raft } from "../../../raft/raft.js";
import type { RaftPeer } from "../../../raft/raftPeer.js";
import { RpcProvider } from "../../../rpc/rpcProvider.js";

/** Node 0 of 3, with a real disk and port and a manually advanced clock. */
export class FollowerNode {
  /** Applied commands, in order. */
  readonly applied: Uint8Array[] = [];
  /** Logged errors. */
  readonly errors: string[] = [];
  port = 0;
  readonly #dir: string;
  readonly #persister: WalPersister;
  readonly #applyChan = new ApplyChan({ maxApplyEntries: 64, maxApplyBytes: 1 << 20 });
  readonly #provider = new RpcProvider({});
  readonly #raft: Raft;
  #now = 1_000;

  private constructor(dir: string, persister: WalPersister) {
    this.#dir = dir;
    this.#persister = persister;
    const environment = {
      ...realEnvironment,
      now: () => this.#now,
      // Always pick the maximum election timeout, so that it is deterministic.
      random: () => 0.999,
      setTimer: () => () => {},
    };
    this.#raft = new Raft({ environment });
  }

  static async start(): Promise<FollowerNode> {
    const dir = await mkdtemp(path.join(tmpdir(), "interop-follower-"));
    const persister = await WalPersister.open(path.join(dir, "node0"), {
      nodeId: 0,
      segmentBytes: 65_536,
      newNodeVotes: true,
    });
    const node = new FollowerNode(dir, persister);
    node.#raft.init([null, silentPeer(), silentPeer()], 0, persister, node.#applyChan);
    const addresses = await CppNodeAddresses.of([1, 2, 3].map(() => ({ host: "127.0.0.1" })));
    node.#provider.notifyService(new CppRaftService(node.#raft, node.#log(), addresses));
    void node.#applyChan.consume((batch) => {
      for (const message of batch) if (message.commandValid) node.applied.push(message.command);
    });
    node.port = (await node.#provider.run("127.0.0.1", 0)).port;
    return node;
  }

  #log(): Logger {
    return { ...silentLogger, error: (_fields, message) => this.errors.push(message) };
  }

  get lastLogIndex(): number {
    return this.#raft.status().lastLogIndex;
  }

  /** Advances the clock. The node observes the new time on the next request. */
  advance(ms: number): void {
    this.#now += ms;
  }

  async stop(): Promise<void> {
    await this.#provider.close(0);
    await this.#raft.stop();
    this.#applyChan.close();
    await this.#persister.close();
    await rm(this.#dir, { recursive: true, force: true });
  }
}

function nothing(): void {}

function silentPeer(): RaftPeer {
  return {
    onDown: nothing,
    AppendEntries: nothing,
    RequestVote: nothing,
    InstallSnapshot: nothing,
    TimeoutNow: nothing,
    close: nothing,
  };
}

/** Sends a frame as a C++ node does, and returns the reply, or null if the connection was reset. */
export async function sendFrame(port: number, frame: Uint8Array): Promise<Buffer | null> {
  const socket: Socket = connect({ host: "127.0.0.1", port, noDelay: true });
  try {
    return await new Promise((resolve, reject) => {
      socket.once("data", resolve);
      socket.once("end", () =>
        reject(new Error("received a FIN, which a C++ node would treat as a reply")),
      );
      socket.once("error", (error: NodeJS.ErrnoException) => {
        if (error.code === "ECONNRESET") resolve(null);
        else reject(error);
      });
      socket.write(frame);
    });
  } finally {
    socket.destroy();
  }
}
