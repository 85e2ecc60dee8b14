import { dataCommand } from "../../../cli/data.js";
import type { Op } from "../../../kvserver/state/cpp/boostOp.js";
import { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { snapshotState } from "../../../kvserver/state/stateSnapshot.js";
import type { StorageFs } from "../../../lib/files/storageFs.js";
import { encodeMembers, EntryType, firstMembers, type Members } from "../../../raft/core/index.js";
import type { WalPersister } from "../../../raft/persister/walPersister.js";
import { createCommand } from "../../kvserver/commands.js";
import { open, save } from "../../raft/persister/support.js";
import { latin1Bytes } from "../../support/bytes.js";
import { MemoryDisk } from "../../support/memoryDisk.js";
import { runInTerminal, type CommandResult, type TestTerminal } from "../../support/terminal.js";

export function put(key: Uint8Array, value: Uint8Array, fields: Partial<Op> = {}): Op {
  return {
    operation: "Put",
    key,
    value,
    clientId: latin1Bytes("client"),
    requestId: 1,
    firstUnfinished: 0,
    logTimeMs: 0,
    ...fields,
  };
}

/** Builds a data directory on an in-memory disk. The log holds a no-op followed by the operations. */
export class Store {
  readonly disk: MemoryDisk;
  readonly machine = new KvStateMachine();
  readonly #persister: WalPersister;
  #last = 0;
  #requests = 0;
  #members: Members | undefined;

  private constructor(disk: MemoryDisk, persister: WalPersister) {
    this.disk = disk;
    this.#persister = persister;
  }

  /** Creates the directory of node 1 at `/data`, in term 3, with a no-op at index 1. */
  static async create(): Promise<Store> {
    const disk = new MemoryDisk();
    const store = new Store(disk, await open(disk, { newNodeVotes: true }));
    await save(store.#persister, { hardState: { term: 3, votedFor: 2 } });
    await store.command(new Uint8Array(0));
    return store;
  }

  put(key: string, value: string): Promise<void> {
    return this.putBytes(latin1Bytes(key), latin1Bytes(value));
  }

  putBytes(key: Uint8Array, value: Uint8Array): Promise<void> {
    const op = put(key, value, { requestId: ++this.#requests });
    return this.command(createCommand(op, this.#last % 2 === 0 ? "compact" : "boost"));
  }

  async command(command: Uint8Array): Promise<void> {
    this.#last++;
    this.machine.apply(command, this.#last);
    await save(this.#persister, { entries: [{ index: this.#last, term: 3, command }] });
  }

  /** Appends a membership of `count` voters. */
  async setMembers(count: number, firstId = 1): Promise<Members> {
    const index = ++this.#last;
    const voters = Array.from({ length: count }, (_, at) => ({ id: firstId + at, addresses: [] }));
    this.#members = { ...firstMembers(voters), index };
    const command = encodeMembers(this.#members);
    await save(this.#persister, {
      entries: [{ index, term: 3, command, type: EntryType.members }],
    });
    return this.#members;
  }

  async snapshot(): Promise<void> {
    const meta = { index: this.#last, term: 3, ...(this.#members && { members: this.#members }) };
    const writer = await this.#persister.createSnapshot(meta, "local");
    for (const chunk of snapshotState(this.machine)) await writer.write(chunk);
    await writer.commit();
  }

  compact(throughIndex: number): Promise<void> {
    return this.#persister.compact({ index: throughIndex, term: 3 }, throughIndex);
  }

  close(): Promise<void> {
    return this.#persister.close();
  }
}

/** Overrides for a command's environment. Defaults to an in-memory disk and a fixed clock. */
export interface CommandOverrides extends Partial<TestTerminal> {
  readonly fs?: StorageFs;
  readonly now?: () => number;
}

/** Runs `mprpc-raft data`. */
export function run(
  disk: MemoryDisk | null,
  argv: readonly string[],
  { fs = disk?.mount() ?? unusable, now = () => 0, ...terminal }: CommandOverrides = {},
): Promise<CommandResult> {
  return runInTerminal(dataCommand({ fs, now }), argv, terminal);
}

/** Placeholder file system for commands that fail before opening a file. */
const unusable = new MemoryDisk().mount();

/** The inverse of `escapeBytes`. */
export function unescape(word: string): Uint8Array {
  const text = word.replaceAll(/\\x([0-9a-f]{2})/g, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return latin1Bytes(text);
}

/** Parses a line of `dump` output into fields. */
export function parseFields(line: string): ReadonlyMap<string, string> {
  return new Map(
    line.split(" ").map((field) => {
      const at = field.indexOf("=");
      return [field.slice(0, at), field.slice(at + 1)];
    }),
  );
}

/** Splits output into lines, ignoring the trailing newline. */
export function splitLines(text: string): string[] {
  return text.split("\n").slice(0, -1);
}

/** Creates a log with a no-op, a=1, b=2, c=3 and a=4, and a snapshot at index 3. */
export async function createSampleStore({ close = true } = {}): Promise<Store> {
  const store = await Store.create();
  await store.put("a", "1");
  await store.put("b", "2");
  await store.snapshot();
  await store.put("c", "3");
  await store.put("a", "4");
  if (close) await store.close();
  return store;
}
