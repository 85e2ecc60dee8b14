/** Arguments shared by the `mprpc kv` subcommand handlers. */
import type { Namespace } from "../../clerk/index.js";
import type { Terminal, Values } from "../commandLine.js";
import type { Subcommand } from "../subcommands.js";
import { clusterFlags } from "../openClerk.js";

export const flags = {
  ...clusterFlags,
  hex: { type: "boolean" },
  escaped: { type: "boolean" },
  json: { type: "boolean" },
  namespace: { type: "string" },
  prefix: { type: "boolean" },
  keys: { type: "boolean" },
  ttl: { type: "string" },
  lease: { type: "string" },
  from: { type: "string" },
  initial: { type: "boolean" },
  "max-age": { type: "string" },
  permits: { type: "string" },
  try: { type: "boolean" },
} as const;

export type KvValues = Values<typeof flags>;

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
