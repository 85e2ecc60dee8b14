/** The commands within a command, such as `put` in `mprpc kv put`. */
import { UsageError } from "../lib/commandLine.js";

export interface Subcommand {
  /** The names of the operands. Those in brackets may be left out, and dots stand for any number. */
  readonly takes: readonly string[];
  /** The flags that only some subcommands have. */
  readonly flags?: readonly string[];
}

/**
 * @param values the flags that were given.
 * @param common the flags that all subcommands have.
 * @throws UsageError also for operands and flags that the subcommand does not take.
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
    throw new UsageError(`${command} takes ${names}, not ${JSON.stringify(name)}`);
  }
  const { takes, flags = [] } = subcommand;
  const required = takes.filter((operand) => !operand.startsWith("["));
  const max = takes.at(-1)?.includes("...") === true ? Infinity : takes.length;
  if (operands.length < required.length || operands.length > max) {
    const wanted = takes.length === 0 ? "no operands" : takes.join(" ");
    throw new UsageError(`${name} expects ${wanted}, but got ${operands.length} operands`);
  }
  const odd = Object.keys(values).find((flag) => !common.includes(flag) && !flags.includes(flag));
  if (odd !== undefined) throw new UsageError(`${name} takes no --${odd}`);
  return subcommand;
}
