/** Checks of the arguments that applications pass to the Clerk, its recipes and its adapters. */

import { formatValue } from "../lib/errors.js";
import { checkOptionNames } from "../lib/optionNames.js";
import { invalidArgument } from "./clerkError.js";

/** @throws ClerkError INVALID_ARGUMENT unless `value` is a safe integer of at least `min`. */
export function checkInteger(value: number, min: number, name: string): void {
  if (Number.isSafeInteger(value) && value >= min) return;
  const expected = min === -Infinity ? "a safe integer" : `an integer of at least ${min}`;
  throw invalidArgument(`${name} must be ${expected}, not ${formatValue(value)}`);
}

export function checkKeys(keys: readonly unknown[]): void {
  if (!Array.isArray(keys))
    throw invalidArgument(`getMany expects an array of keys, not ${formatValue(keys)}`);
}

/** @throws ClerkError INVALID_ARGUMENT for an option that is not in `names`. */
export function checkOptions(
  owner: string,
  options: object | undefined,
  names: Parameters<typeof checkOptionNames>[2],
): void {
  checkOptionNames(owner, options, names, invalidArgument);
  const { signal }: { signal?: Partial<AbortSignal> } = options ?? {};
  if (signal !== undefined && typeof signal?.addEventListener !== "function")
    throw invalidArgument(`${owner}: signal must be an AbortSignal, such as controller.signal`);
}

/** @throws ClerkError INVALID_ARGUMENT unless the first argument of a recipe or an adapter is a Clerk or a namespace. */
export function checkNamespace(namespace: { readonly reserved: unknown }): void {
  if (typeof namespace?.reserved === "function") return;
  const problem = "the first argument must be a Clerk, such as node.clerk, or a namespace";
  throw invalidArgument("then" in Object(namespace) ? `${problem}: await the promise` : problem);
}

/** Whether `prefix` ends in a letter or digit, so that it is also the start of other names. */
export function lacksSeparator(prefix: string): boolean {
  return /[\p{L}\p{N}]\p{M}*$/u.test(prefix);
}

/** @throws ClerkError INVALID_ARGUMENT for a string that does not end in a separator. Bytes are taken as they are. */
export function checkPrefix(prefix: string | Uint8Array): void {
  if (typeof prefix !== "string" || !lacksSeparator(prefix)) return;
  const withSuffix = (suffix: string): string => formatValue(prefix + suffix);
  throw invalidArgument(
    `the prefix ${withSuffix("")} would also cover the keys of ${withSuffix("2")}. End a new prefix with a separator, as in ${withSuffix("/")}. If it already holds keys, which a separator would hide, pass it as bytes: Buffer.from(${withSuffix("")})`,
  );
}

/** @throws ClerkError INVALID_ARGUMENT if `user`, which encodes its own values, would bypass a codec that may encrypt. */
export function checkBuiltInCodec(namespace: object, user: string): void {
  if ("hasCustomCodec" in namespace && namespace.hasCustomCodec === true)
    throw invalidArgument(
      `${user} would ignore this namespace's custom codec, and store plain text even if that codec encrypts. If plain text is acceptable, use namespace.withCodec(text)`,
    );
}
