/** Pairs the items of an array with a schema's results for them. A schema may sort, filter or normalize the items. */

import { isDeepStrictEqual } from "node:util";
import { applyToJson } from "../../lib/toJson.js";

type Fields = Record<string, unknown>;

/** The indexes at which one JSON value occurs. */
interface Occurrences {
  readonly results: number[];
  readonly inputs: number[];
}

/** Whether each item of `results` stems from the item of the JSON array `stored` that has its index. */
export function isPairedByIndex(results: readonly unknown[], stored: readonly unknown[]): boolean {
  if (results.length !== stored.length) return false;
  if (results.length === 1) return true;
  const bySharedFields = new Map<string, unknown>();
  return results.every((result, at) => {
    const shared = stringifyShared(result, stored[at]);
    if (shared === undefined) return false;
    if (!bySharedFields.has(shared)) bySharedFields.set(shared, result);
    // Items that differ only in a renamed or derived field could have changed places unnoticed.
    return isDeepStrictEqual(bySharedFields.get(shared), result);
  });
}

/**
 * Pairs the items of two JSON arrays: the identical ones that occur equally often in both, and then one leftover pair.
 * @returns the index in `results` of each input, or undefined where it can't be known.
 */
export function findResultIndexes(
  results: readonly unknown[],
  inputs: readonly unknown[],
): (number | undefined)[] {
  const indexes: (number | undefined)[] = inputs.map(() => undefined);
  // A dropped item can't be told from one that was normalized into a copy of another.
  if (results.length !== inputs.length) return indexes;
  const groups = new Map<string, Occurrences>();
  const getGroup = (item: unknown): Occurrences => {
    const text = stringifyShared(item, item)!;
    if (!groups.has(text)) groups.set(text, { results: [], inputs: [] });
    return groups.get(text)!;
  };
  for (const [at, result] of results.entries()) getGroup(result).results.push(at);
  for (const [at, input] of inputs.entries()) getGroup(input).inputs.push(at);
  const unequal: Occurrences[] = [];
  for (const group of groups.values()) {
    if (group.results.length !== group.inputs.length) unequal.push(group);
    else for (const [nth, at] of group.inputs.entries()) indexes[at] = group.results[nth];
  }
  const leftover = unequal.flatMap((group) => group.inputs);
  if (leftover.length === 1) indexes[leftover[0]!] = unequal.flatMap((group) => group.results)[0];
  return indexes;
}

/**
 * Returns a canonical text of the fields that both values have, at any depth, or undefined if one of them differs as JSON.
 * @param input a JSON value. It bounds the recursion, because `result` may have cycles.
 */
function stringifyShared(result: unknown, input: unknown): string | undefined {
  const form = applyToJson(result, "");
  if (!isObject(form) || !isObject(input))
    return form === input ? JSON.stringify(input) : undefined;
  const isArray = Array.isArray(input);
  if (Array.isArray(form) !== isArray) return undefined;
  if (isArray && form["length"] !== input["length"]) return undefined;
  let members = "";
  for (const name of Object.keys(input).toSorted()) {
    if (!Object.hasOwn(form, name)) continue;
    const shared = stringifyShared(form[name], input[name]);
    if (shared === undefined) return undefined;
    members += `${JSON.stringify(name)}:${shared},`;
  }
  return isArray ? `[${members}]` : `{${members}}`;
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}
