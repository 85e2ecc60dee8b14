/** Parses subcommands, such as `put` in `mprpc kv put`. */
import { UsageError } from "../lib/commandLine.js";

export interface Subcommand {
  /** Operand names. Brackets mark an optional operand, and "..." a variable number of them. */
  readonly takes: readonly string[];
  /** Flags specific to this subcommand. */
  readonly flags?: readonly string[];
}

/**
 * @param values the parsed flags.
 * @param common the flags that all subcommands accept.
 * @throws UsageError for an unknown subcommand, a wrong operand count or an unsupported flag.
 */
export function findSubcommand<T extends Subcommand>(
  command: string,
  subcommands: Readonly<Record<string, T>>,
  [name = "", ...operands]: readonly string[],
  values: object,
  common: readonly string[] = [],
): T {
  const subcommand = Object.hasOwn(subcommands, name) ? subcommands[name] : undefined;
  if (subcommand === undefined) {
    const names = Object.keys(subcommands).join(", ");
    throw new UsageError(`${command} expects one of ${names}, not ${JSON.stringify(name)}`);
  }
  const { takes, flags = [] } = subcommand;
  const required = takes.filter((operand) => !operand.startsWith("["));
  const max = takes.at(-1)?.includes("...") === true ? Infinity : takes.length;
  if (operands.length < required.length || operands.length > max) {
    const wanted = takes.length === 0 ? "no operands" : takes.join(" ");
    throw new UsageError(`${name} expects ${wanted}, but got ${operands.length} operands`);
  }
  const unsupported = Object.keys(values).find(
    (flag) => !common.includes(flag) && !flags.includes(flag),
  );
  if (unsupported !== undefined) throw new UsageError(`${name} does not accept --${unsupported}`);
  return subcommand;
}
