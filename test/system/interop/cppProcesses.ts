import { spawn, type ChildProcess } from "node:child_process";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { eventually } from "../../support/eventually.js";

/**
 * Process wrappers for C++ nodes and clerks. The stand-in in `cpp/` reproduces the original C++ project's behavior,
 * including its limits and fatal errors.
 */

export const cppBinary = path.join(path.dirname(fileURLToPath(import.meta.url)), "build/peer");

/** Fixed listen address of C++ nodes. Their outgoing connections originate from 127.0.0.1. */
export const cppHost = "127.0.1.1";

export interface CppExit {
  readonly code: number | null;
  readonly signal: NodeJS.Signals | null;
  /** The emulated fatal error that caused the exit; empty if there was none. */
  readonly rule: string;
}

export interface CppNodeOptions {
  /** Startup delay before the config file is read; `peerMs` is added for each node listed after this one. */
  readonly listMs?: number;
  readonly peerMs?: number;
  /** A snapshot is taken when the Raft state reaches a tenth of this size; -1 disables snapshots. */
  readonly maxStateBytes?: number;
}

/** Fast startup and no snapshots, for tests that exercise neither. */
export const fastStartup: CppNodeOptions = { listMs: 200, peerMs: 50, maxStateBytes: -1 };

class CppProcess {
  readonly child: ChildProcess;
  readonly exited: Promise<CppExit>;
  /** Event log, one event per line. */
  output = "";
  errors = "";
  end: CppExit | null = null;

  constructor(args: readonly string[]) {
    const child = spawn(cppBinary, args, { stdio: ["pipe", "pipe", "pipe"] });
    this.child = child;
    child.stdout.on("data", (chunk: Buffer) => this.heard(chunk.toString("latin1")));
    child.stderr.on("data", (chunk: Buffer) => (this.errors += chunk.toString()));
    child.stdin.on("error", () => {});
    this.exited = new Promise((resolve) =>
      child.once("close", (code, signal) => {
        const rule = /ended by rule: (.*)/.exec(this.errors)?.[1] ?? "";
        this.end = { code, signal, rule };
        resolve(this.end);
      }),
    );
  }

  protected heard(text: string): void {
    this.output += text;
  }

  get running(): boolean {
    return this.end === null;
  }

  async kill(signal: NodeJS.Signals = "SIGKILL"): Promise<CppExit> {
    this.child.kill(signal);
    if (signal === "SIGKILL") this.child.kill("SIGCONT");
    return this.exited;
  }
}

export class CppNode extends CppProcess {
  readonly id: number;

  /** The startup delay and snapshot threshold default to those of the original. */
  constructor(nodesFile: string, id: number, options: CppNodeOptions = {}) {
    const { listMs, peerMs, maxStateBytes } = options;
    const args = ["node", "-i", `${id}`, "-f", nodesFile];
    if (listMs !== undefined) args.push("-l", `${listMs}`);
    if (peerMs !== undefined) args.push("-p", `${peerMs}`);
    if (maxStateBytes !== undefined) args.push("-s", `${maxStateBytes}`);
    super(args);
    this.id = id;
  }

  /** True if the node exited because a put timed out; see `docs/reference/interop.md`. */
  get timedOut(): boolean {
    return this.end?.rule.startsWith("a put was not committed within 500 ms") ?? false;
  }

  /** Term of the most recent role change. */
  get term(): number {
    return Number(this.output.match(/(?<=^(?:candidate|leader|follower) )\d+/gm)?.at(-1) ?? 0);
  }

  /** Index and target node of each snapshot that this leader considers installed. */
  get installations(): string[] {
    return this.output.match(/(?<=^installed ).*/gm) ?? [];
  }

  get snapshotsSent(): number {
    return this.output.match(/^sends a snapshot/gm)?.length ?? 0;
  }

  /** Dumps the node's key-value pairs. */
  async pairs(): Promise<Map<string, string>> {
    const from = this.output.length;
    this.child.kill("SIGUSR1");
    const dumped = await eventually(`the pairs of C++ node ${this.id}`, async () => {
      const output = this.output.slice(from);
      return /^pairs \d+$/m.test(output) && output;
    });
    return new Map(dumped.match(/^pair .*/gm)?.map((line) => parsePair(line)) ?? []);
  }

  get role(): "starting" | "follower" | "candidate" | "leader" {
    const last = this.output.match(/^(?:candidate|leader|follower|ready)\b/gm)?.at(-1);
    if (last === "candidate" || last === "leader") return last;
    return last === undefined ? "starting" : "follower";
  }

  /** Index of the latest snapshot. */
  get snapshotIndex(): number {
    return Number(this.output.match(/(?<=^snapshot )\d+/gm)?.at(-1) ?? 0);
  }

  async ready(): Promise<void> {
    await eventually(`C++ node ${this.id} to be ready`, async () => this.role !== "starting");
  }
}

function parsePair(line: string): [string, string] {
  const [, key = "", value = ""] = line.split(" ");
  return [key, value];
}

export async function waitForCppLeader(peers: readonly CppNode[]): Promise<CppNode> {
  return eventually("a C++ leader", async () =>
    peers.find((peer) => peer.running && peer.role === "leader"),
  );
}

export interface CppResult {
  readonly requestId: number;
  readonly ms: number;
  /** The result of a get; empty for a missing key. */
  readonly value: string;
}

/** Runs one call at a time. All C++ clerks share one client ID. */
export class CppClerk extends CppProcess {
  /** Number of completed calls. */
  operations = 0;
  #unread = "";
  readonly #waiting: ((result: CppResult | null) => void)[] = [];

  constructor(nodesFile: string) {
    super(["clerk", "-f", nodesFile]);
    void this.exited.then(() => {
      for (const wait of this.#waiting.splice(0)) wait(null);
    });
  }

  put(key: string, value: string): Promise<CppResult> {
    return this.#run(`put ${key} ${value}`);
  }

  append(key: string, value: string): Promise<CppResult> {
    return this.#run(`append ${key} ${value}`);
  }

  get(key: string): Promise<CppResult> {
    return this.#run(`get ${key}`);
  }

  /** Shuts the process down gracefully. */
  async finish(): Promise<CppExit> {
    this.child.stdin?.end();
    return this.exited;
  }

  #run(line: string): Promise<CppResult> {
    return new Promise((resolve, reject) => {
      const settle = (result: CppResult | null): void => {
        if (result !== null) resolve(result);
        else reject(new Error(`the C++ clerk exited: ${JSON.stringify(this.end)}`));
      };
      if (this.end !== null) return settle(null);
      this.#waiting.push(settle);
      this.child.stdin?.write(`${line}\n`);
    });
  }

  protected override heard(text: string): void {
    this.#unread += text;
    for (let end = this.#unread.indexOf("\n"); end >= 0; end = this.#unread.indexOf("\n")) {
      const [requestId, ms, value = ""] = this.#unread.slice(0, end).split(" ");
      this.#unread = this.#unread.slice(end + 1);
      this.operations++;
      this.#waiting.shift()?.({ requestId: Number(requestId), ms: Number(ms), value });
    }
  }
}
