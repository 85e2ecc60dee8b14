/**
 * Building blocks of the option tables. Each layer declares its table in its own `options.ts`.
 *
 * An option with a description is a setting: operators can set it in the config file, in the
 * environment or with `--set`, and `npx mprpc-raft docs reference/settings` prints the description.
 */

import { maxTimerMs } from "./environment.js";

/** An option with a validated value. */
export interface Option<T, Description extends Help = Help> {
  readonly default: T;
  /** The valid values, for errors and help: "an integer from 1 to 100". */
  readonly expected: string;
  readonly isValid: (value: unknown) => boolean;
  readonly description: Description;
}

type Help = string | undefined;

/** The options of one layer. A plain number is the default of an option that is not validated. */
export type OptionTable = Readonly<Record<string, Option<unknown> | number>>;
export type OptionValues<T extends OptionTable> = {
  readonly [Name in keyof T]: T[Name] extends Option<infer Value> ? Value : number;
};

export function integer<H extends Help = undefined>(
  initial: number,
  min: number,
  max: number,
  help?: H,
): Option<number, NoInfer<H>> {
  return {
    default: initial,
    expected: `an integer from ${min} to ${max}`,
    isValid: (value) => Number.isInteger(value) && Number(value) >= min && Number(value) <= max,
    description: help as H,
  };
}

export function size<H extends Help = undefined>(
  initial: number,
  help?: H,
): Option<number, NoInfer<H>> {
  return integer(initial, 1, 0xffff_ffff, help);
}

export function count<H extends Help = undefined>(
  initial: number,
  help?: H,
): Option<number, NoInfer<H>> {
  return integer(initial, 1, 1_000_000, help);
}

/** A duration in milliseconds. */
export function duration<H extends Help = undefined>(
  initial: number,
  help?: H,
  min = 1,
  max = maxTimerMs,
): Option<number, NoInfer<H>> {
  return {
    default: initial,
    expected: `a number from ${min} to ${max}`,
    isValid: (value) => typeof value === "number" && value >= min && value <= max,
    description: help as H,
  };
}

/** A duration in milliseconds, where 0 disables the timer. */
export function optionalDuration<H extends Help = undefined>(
  initial: number,
  help?: H,
): Option<number, NoInfer<H>> {
  return duration(initial, help, 0);
}

/** One of `values`. The first is the default. */
export function choice<T extends string | boolean>(
  values: readonly [T, ...T[]],
  help: string,
): Option<T, string> {
  return {
    default: values[0],
    expected: `one of ${values.join(", ")}`,
    isValid: (value) => values.includes(value as T),
    description: help,
  };
}

export function text(
  initial: string,
  expected: string,
  test: (value: string) => boolean,
  help: string,
): Option<string, string> {
  const isValid = (value: unknown) => typeof value === "string" && value !== "" && test(value);
  return { default: initial, expected, isValid, description: help };
}

/** A file or directory that is unset by default. */
export function optionalPath(help: string): Option<string, string> {
  return text("", "a path of 1 to 4096 characters", (path) => path.length <= 4096, help);
}

export function describeInvalid(name: string, option: Option<unknown>, value: unknown): string {
  return `${name} is ${String(value)}; it must be ${option.expected}`;
}

/** Spread the result over the defaults, so that an option that is `undefined` keeps its default. */
export function omitUndefined<T>(options?: { [Name in keyof T]: T[Name] | undefined }): T {
  const entries = Object.entries(options ?? {}).filter(([, value]) => value !== undefined);
  return Object.fromEntries(entries) as T;
}

export function getDefaults<T extends OptionTable>(table: T): OptionValues<T> {
  const entries = Object.entries(table).map(([name, option]) => [
    name,
    typeof option === "number" ? option : option.default,
  ]);
  return Object.fromEntries(entries) as OptionValues<T>;
}
