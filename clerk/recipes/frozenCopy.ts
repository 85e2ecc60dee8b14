/**
 * Returns a copy of `root` in which all plain objects and arrays are frozen. Other objects, such as dates and buffers,
 * are shared with `root`. It copies because a schema or a codec may return objects that belong to the application.
 */
export function toFrozenCopy<Value>(root: Value): Value {
  const copies = new Map<object, object>();

  /** A new copy is not filled yet. */
  function getCopy(value: unknown): unknown {
    if (typeof value !== "object" || value === null) return value;
    let copy = copies.get(value);
    if (copy !== undefined) return copy;
    copy = startCopy(value);
    if (copy === undefined) return value;
    copies.set(value, copy);
    return copy;
  }

  function copyProperty(original: object, copy: object, name: PropertyKey): void {
    const property = Object.getOwnPropertyDescriptor(original, name)!;
    if ("value" in property) property.value = getCopy(property.value);
    // An assignment is much faster, but would turn a getter into a constant, and `__proto__` into the prototype.
    const isOrdinary = "value" in property && property.enumerable && !(name in copy);
    if (isOrdinary) (copy as Record<PropertyKey, unknown>)[name] = property.value;
    else Object.defineProperty(copy, name, property);
  }

  const result = getCopy(root) as Value;
  // The loop also visits the entries that it adds, so no depth can overflow the stack.
  for (const [original, copy] of copies) {
    if (Array.isArray(copy)) for (let at = 0; at < copy.length; at++) copy[at] = getCopy(copy[at]);
    else {
      // These two calls are faster than one of `Reflect.ownKeys`.
      for (const name of Object.getOwnPropertyNames(original)) copyProperty(original, copy, name);
      for (const name of Object.getOwnPropertySymbols(original)) copyProperty(original, copy, name);
    }
    Object.freeze(copy);
  }
  return result;
}

/** Returns an empty object, or an array with the same items, or undefined if `value` is not plain. */
function startCopy(value: object): object | undefined {
  const prototype = Object.getPrototypeOf(value) as object | null;
  if (prototype === Object.prototype) return {};
  if (prototype === null) return Object.create(null) as object;
  // An array that grows by `push` reserves capacity for at least 16 more items.
  return Array.isArray(value) && prototype === Array.prototype ? [...value] : undefined;
}

/** Freezes a result of `JSON.parse` in place, at any depth. It has no cycles, getters or instances to look out for. */
export function freezeJson<Value>(root: Value): Value {
  const pending: unknown[] = [root];
  while (pending.length > 0) {
    const value = pending.pop();
    if (typeof value !== "object" || value === null) continue;
    for (const field of Array.isArray(value) ? value : Object.values(value))
      if (typeof field === "object") pending.push(field);
    Object.freeze(value);
  }
  return root;
}
