/**
 * Keeps the stored fields that a schema strips, as protobuf keeps unknown fields. They travel with their object under
 * an enumerable symbol, so a spread copies them, and a new object has none.
 */

import { findResultIndexes, isPairedByIndex } from "./itemOrigins.js";

type Fields = Record<string, unknown>;
type Field = [name: string, value: unknown];

/**
 * The unknown fields of the objects in one stored value. Each object has its own symbol, so that spreading two objects
 * into one keeps the fields of both. An object that is copied to another key leaves its fields behind.
 */
export type UnknownFields = Map<symbol, readonly Field[] | "unidentified">;

/** How many more of an array's stored objects have a field than of the schema's results, and the same for the fields within it. */
type FieldCounts = Map<string, { surplus: number; readonly inner: FieldCounts }>;

/**
 * Returns `parsed` with the fields that only `stored` has attached to its objects.
 * @param parsed the schema's result for `stored`.
 * @param found receives the fields.
 */
export function attachUnknownFields(
  parsed: unknown,
  stored: unknown,
  found: UnknownFields,
): unknown {
  if (Array.isArray(parsed) && Array.isArray(stored)) {
    if (!isPairedByIndex(parsed, stored)) return markUnidentified(parsed, stored, found);
    return mapItems(parsed, (item, at) => attachUnknownFields(item, stored[at], found));
  }
  if (!isRecord(parsed) || !isRecord(stored)) return parsed;
  const added: [string | symbol, unknown][] = [];
  const unknown: Field[] = [];
  for (const [name, value] of Object.entries(stored)) {
    if (Object.hasOwn(parsed, name)) {
      const attached = attachUnknownFields(parsed[name], value, found);
      if (!Object.is(attached, parsed[name])) added.push([name, attached]);
    } else unknown.push([name, value]);
  }
  if (unknown.length > 0) {
    // The object holds only the symbol, so that logging it does not print values that its schema hides.
    const symbol = Symbol("mprpc-raft.unknownFields");
    added.push([symbol, true]);
    found.set(symbol, unknown);
  }
  return withProperties(parsed, added);
}

/** Marks the objects in `items` that may have lost a field. They can be read, but not written back. */
function markUnidentified(items: unknown[], stored: unknown[], found: UnknownFields): unknown {
  const symbol = Symbol("mprpc-raft.unknownFields");
  const mark = (value: unknown, counts: FieldCounts): unknown => {
    if (Array.isArray(value)) return mapItems(value, (item) => mark(item, counts));
    if (!isRecord(value)) return value;
    const added: [string | symbol, unknown][] = [];
    for (const [name, field] of Object.entries(value)) {
      const inner = counts.get(name)?.inner;
      const marked = inner ? mark(field, inner) : field;
      if (!Object.is(marked, field)) added.push([name, marked]);
    }
    if (listStripped(counts).some((name) => !Object.hasOwn(value, name))) {
      added.push([symbol, true]);
      found.set(symbol, "unidentified");
    }
    return withProperties(value, added);
  };
  const stripped = new Map<FieldCounts, string[]>();
  const listStripped = (counts: FieldCounts): string[] => {
    if (!stripped.has(counts))
      stripped.set(
        counts,
        [...counts.keys()].filter((name) => counts.get(name)!.surplus > 0),
      );
    return stripped.get(counts)!;
  };
  const all: FieldCounts = new Map();
  countFields(stored, all, 1);
  countFields(items, all, -1);
  return mark(items, all);
}

/** Only stored objects add names, which bounds the recursion if a result has cycles. */
function countFields(value: unknown, counts: FieldCounts, step: 1 | -1): void {
  if (Array.isArray(value)) for (const item of value) countFields(item, counts, step);
  if (!isRecord(value)) return;
  for (const [name, field] of Object.entries(value)) {
    if (step === 1 && !counts.has(name)) counts.set(name, { surplus: 0, inner: new Map() });
    const count = counts.get(name);
    if (count === undefined) continue;
    count.surplus += step;
    countFields(field, count.inner, step);
  }
}

/** Like `map`, but returns `items` itself if nothing has changed. */
function mapItems(items: unknown[], map: (item: unknown, at: number) => unknown): unknown[] {
  const mapped = items.map(map);
  return mapped.every((item, at) => item === items[at]) ? items : mapped;
}

function withProperties(parsed: Fields, added: readonly [string | symbol, unknown][]): Fields {
  if (added.length === 0) return parsed;
  // A plain object may be frozen, or be a default that other keys share. An instance of a class can't be copied.
  if (isPlain(parsed)) return { ...parsed, ...Object.fromEntries(added) };
  for (const [name, value] of added) Reflect.set(parsed, name, value);
  return parsed;
}

/**
 * Returns `encoded` with the unknown fields that `value` carries.
 * @param encoded the JSON of the schema's result for `value`.
 * @param readsTheSame whether the schema parses the given JSON as it does `encoded`.
 * @throws TypeError if `value` has an array item whose unknown fields can't be identified.
 */
export function restoreUnknownFields(
  encoded: string,
  value: unknown,
  found: UnknownFields,
  readsTheSame: (candidate: string) => boolean,
): string {
  const known: unknown = JSON.parse(encoded);
  const restore = (keeps: (name: string) => unknown): string =>
    JSON.stringify(merge(known, value, found, keeps));
  const names = new Set<string>();
  const whole = restore((name) => names.add(name));
  if (names.size === 0 || readsTheSame(whole)) return whole;
  // The schema reads a field that it strips, as when it renames one. Keeping that field would undo the update.
  const kept = new Set<string>();
  const keepHarmless = (group: readonly string[]): void => {
    for (const name of group) kept.add(name);
    if (readsTheSame(restore((it) => kept.has(it)))) return;
    for (const name of group) kept.delete(name);
    if (group.length === 1) return;
    // Each attempt parses the whole value, so bisect.
    const middle = Math.floor(group.length / 2);
    keepHarmless(group.slice(0, middle));
    keepHarmless(group.slice(middle));
  };
  keepHarmless([...names]);
  return restore((name) => kept.has(name));
}

function merge(
  known: unknown,
  value: unknown,
  found: UnknownFields,
  keeps: (name: string) => unknown,
): unknown {
  if (Array.isArray(known) && Array.isArray(value)) return mergeItems(known, value, found, keeps);
  if (!isRecord(known) || !isRecord(value)) return known;
  const fields = Object.entries(known).map(([name, it]) => [
    name,
    merge(it, value[name], found, keeps),
  ]);
  const unknown = Object.getOwnPropertySymbols(value).flatMap((symbol) => {
    const carried = found.get(symbol) ?? [];
    return carried === "unidentified" ? rejectUnidentified() : carried;
  });
  const kept = unknown.filter(([name]) => !Object.hasOwn(known, name) && keeps(name));
  return Object.fromEntries([...fields, ...kept]);
}

function mergeItems(
  known: unknown[],
  items: unknown[],
  found: UnknownFields,
  keeps: (name: string) => unknown,
): unknown[] {
  if (!known.some((item) => typeof item === "object")) return known;
  const forms = JSON.parse(JSON.stringify([...items])) as unknown[];
  const carriers = [...items.keys()].filter((at) => hasUnknownFields(items[at], forms[at], found));
  if (carriers.length === 0) return known;
  const indexes = findResultIndexes(known, forms);
  const merged = [...known];
  for (const at of carriers) {
    const index = indexes[at] ?? rejectUnidentified();
    merged[index] = merge(known[index], items[at], found, keeps);
  }
  return merged;
}

/** @param form the JSON form of `value`. It bounds the recursion, because `value` may have cycles. */
function hasUnknownFields(value: unknown, form: unknown, found: UnknownFields): boolean {
  if (typeof value !== "object" || value === null) return false;
  if (typeof form !== "object" || form === null) return false;
  return (
    Object.getOwnPropertySymbols(value).some((symbol) => found.has(symbol)) ||
    Object.entries(form).some(([name, it]) => hasUnknownFields(Reflect.get(value, name), it, found))
  );
}

function rejectUnidentified(): never {
  throw new TypeError(
    "the schema sorts, filters or changes the items of an array, so the stored fields that it doesn't know can't be matched to their items. Use a schema that keeps unknown fields, such as z.looseObject. If it also filters the items, or to drop those fields, write a structuredClone of the value",
  );
}

function isRecord(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Also recognizes the objects of another realm. */
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
