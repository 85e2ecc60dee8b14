/**
 * Shortcuts for plain JSON: data that `JSON.stringify` and `JSON.parse` would return unchanged. Walking such a value
 * takes a fraction of the time of either.
 */

import { isDeepStrictEqual } from "node:util";
import { type Fields, isObject } from "./jsonTree.js";

/** Also ends the walk of a cycle. */
const maxDepth = 64;

/** Returns the JSON form of any value. */
export function copyJson(value: unknown): unknown {
  return copyPlainJson(value) ?? JSON.parse(JSON.stringify(value));
}

/** Compares two values in JSON form, and ignores the order of their fields. */
export function equalsJson(a: unknown, b: unknown): boolean {
  return equalsPlainJson(a, b) || isDeepStrictEqual(a, b);
}

/** Returns what parsing the JSON of `value` would, or undefined if `value` is not plain JSON or is deeply nested. */
export function copyPlainJson(value: unknown, depth = 0): unknown {
  if (typeof value === "string" || typeof value === "boolean" || value === null) return value;
  if (typeof value === "number")
    return Number.isFinite(value) && !Object.is(value, -0) ? value : undefined;
  if (depth === maxDepth || !isPlainContainer(value)) return undefined;
  if (Array.isArray(value)) {
    const items: unknown[] = [];
    for (let at = 0; at < value.length; at++) {
      const item = copyPlainJson(value[at], depth + 1);
      if (item === undefined) return undefined;
      items.push(item);
    }
    return items;
  }
  const fields: Fields = {};
  for (const name in value) {
    const field = copyPlainJson(value[name], depth + 1);
    // An assignment may not create a field with an inherited name, such as `__proto__`.
    if (field === undefined || Object.hasOwn(Object.prototype, name)) return undefined;
    fields[name] = field;
  }
  return fields;
}

/** Whether `value` is plain JSON with the same text as `plain`, which is in JSON form or has passed `copyPlainJson`. */
export function equalsPlainJson(value: unknown, plain: unknown): boolean {
  if (!isObject(plain)) return value === plain;
  if (!isPlainContainer(value)) return false;
  if (Array.isArray(plain)) {
    if (!Array.isArray(value) || value.length !== plain.length) return false;
    for (let at = 0; at < plain.length; at++)
      if (!equalsPlainJson(value[at], plain[at])) return false;
    return true;
  }
  if (Array.isArray(value)) return false;
  const names = Object.keys(value);
  let at = 0;
  for (const name in plain)
    if (name !== names[at++] || !equalsPlainJson(value[name], plain[name])) return false;
  return at === names.length;
}

function isPlainContainer(value: unknown): value is Fields {
  if (!isObject(value) || value["toJSON"] !== undefined) return false;
  if (Array.isArray(value)) return true;
  // A few built-in objects, such as `Math`, have the prototype of a plain one.
  return (
    Object.getPrototypeOf(value) === Object.prototype &&
    Object.prototype.toString.call(value) === "[object Object]"
  );
}
