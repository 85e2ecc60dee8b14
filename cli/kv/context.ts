/** Arguments shared by the `mprpc kv` subcommand handlers. */
import type { Namespace } from "../../clerk/index.js";
import type { Terminal } from "../../lib/commandLine.js";
import type { Subcommand } from "../subcommands.js";
import type { Notation } from "./notation.js";

/** Parsed command-line flags. */
export interface KvValues extends Notation {
  readonly timeout?: string | undefined;
  readonly namespace?: string | undefined;
  readonly json?: boolean | undefined;
  readonly prefix?: boolean | undefined;
  readonly keys?: boolean | undefined;
  readonly initial?: boolean | undefined;
  readonly ttl?: string | undefined;
  readonly lease?: string | undefined;
  readonly from?: string | undefined;
  readonly "max-age"?: string | undefined;
  readonly permits?: string | undefined;
  readonly try?: boolean | undefined;
}

export interface KvContext {
  /** The Clerk, scoped to `--namespace`. */
  readonly clerk: Namespace;
  readonly operands: readonly string[];
  readonly values: KvValues;
  readonly terminal: Terminal;
}

export interface KvSubcommand extends Subcommand {
  /** Resolves to the exit code. */
  run(context: KvContext): Promise<number>;
}
