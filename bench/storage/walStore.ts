import type { LogEntry } from "../../raft/core/index.js";
import { WalPersister } from "../../raft/persister/walPersister.js";
import type { Store } from "./store.js";

/** This project's WAL, with Raft's access pattern. */
export class WalStore implements Store {
  readonly name = "mprpc-raft";
  #persister: WalPersister | null = null;
  #last = 0;

  async open(directory: string): Promise<void> {
    this.#persister = await WalPersister.open(directory, { nodeId: 0 });
  }

  write(commands: readonly Uint8Array[]): Promise<void> {
    const persister = this.#persister!;
    const entries = commands.map((command): LogEntry => ({
      index: ++this.#last,
      term: 1,
      command,
    }));
    return new Promise((resolve) => persister.save({ hardState: null, entries }, resolve));
  }

  async close(): Promise<void> {
    await this.#persister?.close();
  }
}
