import type { StorageFs } from "../../lib/files/storageFs.js";

/** The process environment of the `mprpc-raft data` commands, injectable for tests. */
export interface DataContext {
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly stderrIsTty: boolean;
  readonly writeOut: (data: string | Uint8Array) => Promise<void>;
  readonly writeErr: (text: string) => void;
  readonly fs: StorageFs;
  /** Aborted on Ctrl-C. The command then removes its partial files and exits. */
  readonly signal: AbortSignal;
  /** Monotonic time in milliseconds. */
  readonly now: () => number;
}

/** The user pressed Ctrl-C. */
export class Interrupted extends Error {
  override readonly name = "Interrupted";
  readonly code = "ERR_INTERRUPTED";

  constructor() {
    super("interrupted");
  }
}

/** A command failed for an expected reason. The message is meant for the user and suggests a remedy. */
export class DataError extends Error {
  override readonly name = "DataError";
  readonly code = "ERR_DATA";
}
