import type { Terminal } from "../../cli/commandLine.js";
import type { StorageFs } from "../../lib/storageFs.js";

/** The process environment of the `mprpc data` commands, injectable for tests. */
export interface DataContext extends Pick<
  Terminal,
  "env" | "stderrIsTty" | "writeOut" | "writeErr"
> {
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
