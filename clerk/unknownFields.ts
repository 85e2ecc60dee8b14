/**
 * Keeps the stored fields that a schema strips, as protobuf keeps unknown fields. They travel with their object under
 * an enumerable symbol, so a spread copies them, and a new object has none.
 */

type Fields = Record<string, unknown>;
type Field = [name: string, value: unknown];

const unknownFields = Symbol("unknownFields");

interface Carrier extends Fields {
  /** A function, so that logging the object does not print values that its schema hides. */
  [unknownFields]?: () => readonly Field[];
}

/**
 * Returns `parsed` with the fields that only `stored` has attached to its objects.
 * @param parsed the schema's result for `stored`.
 */
export function attachUnknownFields(parsed: unknown, stored: unknown): unknown {
  if (Array.isArray(parsed) && Array.isArray(stored)) {
    const items = mapWithOrigins(parsed, stored, attachUnknownFields);
    return items.every((item, at) => item === parsed[at]) ? parsed : items;
  }
  if (!isRecord(parsed) || !isRecord(stored)) return parsed;
  const added: [string | symbol, unknown][] = [];
  const unknown: Field[] = [];
  for (const [name, value] of Object.entries(stored)) {
    if (Object.hasOwn(parsed, name)) {
      const attached = attachUnknownFields(parsed[name], value);
      if (!Object.is(attached, parsed[name])) added.push([name, attached]);
    } else unknown.push([name, value]);
  }
  if (unknown.length > 0) added.push([unknownFields, () => unknown]);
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
  readsTheSame: (candidate: string) => boolean,
): string {
  const known: unknown = JSON.parse(encoded);
  const restore = (keeps: (name: string) => unknown): string =>
    JSON.stringify(merge(known, value, keeps));
  const names = new Set<string>();
  const whole = restore((name) => names.add(name));
  if (names.size === 0 || readsTheSame(whole)) return whole;
  // The schema reads a field that it strips, as when it renames one. Keeping that field would undo the update.
  const kept = new Set<string>();
  for (const name of names) {
    kept.add(name);
    if (!readsTheSame(restore((it) => kept.has(it)))) kept.delete(name);
  }
  return restore((name) => kept.has(name));
}

function merge(known: unknown, value: unknown, keeps: (name: string) => unknown): unknown {
  if (Array.isArray(known) && Array.isArray(value))
    return mapWithOrigins(known, value, (item, origin) => merge(item, origin, keeps));
  if (!isRecord(known) || !isRecord(value)) return known;
  const fields = Object.entries(known).map(([name, it]) => [name, merge(it, value[name], keeps)]);
  const unknown = value[unknownFields]?.() ?? [];
  const kept = unknown.filter(([name]) => !Object.hasOwn(known, name) && keeps(name));
  return Object.fromEntries([...fields, ...kept]);
}

/** Maps each item of a schema's result together with its input, which has another index if the schema sorts or filters. */
function mapWithOrigins(
  results: readonly unknown[],
  inputs: readonly unknown[],
  map: (result: unknown, input: unknown) => unknown,
): unknown[] {
  return results.map((result, at) => {
    if (!isRecord(result) || isSimilar(result, inputs[at])) return map(result, inputs[at]);
    const atSameIndex = results.length === inputs.length ? inputs[at] : undefined;
    return map(result, inputs.find((input) => isSimilar(result, input)) ?? atSameIndex);
  });
}

/** Whether no string or number differs between the fields that both objects have. */
function isSimilar(result: Fields, input: unknown): boolean {
  if (!isRecord(input)) return false;
  return Object.keys(result).every((name) => {
    const [a, b] = [result[name], input[name]];
    return a === b || typeof a !== typeof b || typeof a === "object";
  });
}

function isRecord(value: unknown): value is Carrier {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Also recognizes the objects of another realm. */
function isPlain(value: object): boolean {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}
