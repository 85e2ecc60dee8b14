import { isDate } from "node:util/types";
import { formatNonObject, formatValue } from "./errors.js";
import { findSimilarNames } from "./similarNames.js";

/** Lists every key of `Options`, so the compiler reports a missing one. Flags are marked "boolean". */
export type OptionNames<Options> = {
  readonly [Name in keyof Required<Options>]: Required<Options>[Name] extends boolean | undefined
    ? "boolean"
    : true;
};

/** Builds `OptionNames` from a complete options object, such as the defaults. No option is marked "boolean". */
export function toOptionNames<Name extends string>(all: Record<Name, unknown>): Record<Name, true> {
  return Object.fromEntries(Object.keys(all).map((name) => [name, true])) as Record<Name, true>;
}

/**
 * Rejects input that would otherwise be ignored or misread: non-object options, unknown names and non-boolean flags.
 * Range checks are left to the caller.
 * @param owner the function or class that accepts the options, for the error message.
 * @throws the result of `toError`. Default: a TypeError.
 */
export function checkOptionNames(
  owner: string,
  options: unknown,
  names: Readonly<Record<string, "boolean" | true>>,
  toError: (message: string) => Error = TypeError,
): void {
  if (options === undefined) return;
  if (typeof options !== "object" || options === null)
    throw toError(`${owner} options must be an object, not ${formatNonObject(options)}`);
  // The loop below would find no names in these. Other class instances are valid, as are the objects of another realm.
  if (typeof (options as { then?: unknown }).then === "function")
    throw toError(`${owner} options must be an object, not a promise: await it first`);
  if (Symbol.iterator in options || isDate(options)) {
    const expected = `an object such as { ${Object.keys(names).join(", ")} }`;
    throw toError(`${owner} options must be ${expected}, not ${options.constructor?.name}`);
  }
  for (const name in options) {
    if (!Object.hasOwn(names, name))
      throw toError(`${owner} has no option "${name}"; ${suggest(name, Object.keys(names))}`);
    if (names[name] !== "boolean") continue;
    const value = (options as Record<string, unknown>)[name];
    if (value !== undefined && typeof value !== "boolean")
      throw toError(`${owner} option "${name}" must be true or false, not ${formatValue(value)}`);
  }
}

/** Rejects the arguments after the first `count`, unless they are undefined. `advice` says what to write instead. */
export function rejectExtraArguments(
  all: IArguments,
  count: number,
  advice: string,
  toError: (message: string) => Error = TypeError,
): void {
  for (let at = count; at < all.length; at++)
    if (all[at] !== undefined) throw toError(`too many arguments: ${advice}`);
}

function suggest(unknown: string, names: readonly string[]): string {
  const [match] = findSimilarNames(unknown, names);
  return match === undefined ? `valid options: ${names.join(", ")}` : `did you mean "${match}"?`;
}
