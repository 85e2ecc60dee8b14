/** Parses subcommands, such as `put` in `mprpc kv put`. */
import { checkOperands, UsageError } from "./commandLine.js";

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
  checkOperands(name, takes, operands);
  const unsupported = Object.keys(values).find(
    (flag) => !common.includes(flag) && !flags.includes(flag),
  );
  if (unsupported !== undefined) throw new UsageError(`${name} does not accept --${unsupported}`);
  return subcommand;
}
