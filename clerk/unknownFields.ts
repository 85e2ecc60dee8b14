/**
 * Keeps the stored fields that a schema strips, as protobuf keeps unknown fields. They travel with their object under
 * an enumerable symbol, so a spread copies them, and a new object has none.
 */

import { mapWithOrigins } from "./itemOrigins.js";

type Fields = Record<string, unknown>;
type Field = [name: string, value: unknown];

/**
 * The unknown fields of the objects in one stored value. Each object has its own symbol, so that spreading two objects
 * into one keeps the fields of both. An object that is copied to another key leaves its fields behind.
 */
export type UnknownFields = Map<symbol, readonly Field[]>;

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
    const items = mapWithOrigins(parsed, stored, (item, origin) =>
      attachUnknownFields(item, origin, found),
    );
    return items.every((item, at) => item === parsed[at]) ? parsed : items;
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
  if (Array.isArray(known) && Array.isArray(value))
    return mapWithOrigins(known, value, (item, origin) => merge(item, origin, found, keeps));
  if (!isRecord(known) || !isRecord(value)) return known;
  const fields = Object.entries(known).map(([name, it]) => [
    name,
    merge(it, value[name], found, keeps),
  ]);
  const unknown = Object.getOwnPropertySymbols(value).flatMap((symbol) => found.get(symbol) ?? []);
  const kept = unknown.filter(([name]) => !Object.hasOwn(known, name) && keeps(name));
  return Object.fromEntries([...fields, ...kept]);
}

function isRecord(value: unknown): value is Fields {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Also recognizes the objects of another realm. */
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
