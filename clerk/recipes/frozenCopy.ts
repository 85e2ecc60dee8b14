/**
 * Returns a copy of `root` in which all plain objects and arrays are frozen. Other objects, such as dates and buffers,
 * are shared with `root`. It copies because a schema or a codec may return objects that belong to the application.
 */
export function toFrozenCopy<Value>(root: Value): Value {
  const copies = new Map<object, object>();

  /** A new copy is still empty. */
  function getCopy(value: unknown): unknown {
    if (typeof value !== "object" || value === null) return value;
    if (!copies.has(value)) {
      const prototype = Object.getPrototypeOf(value) as object | null;
      if (Array.isArray(value) && prototype === Array.prototype) copies.set(value, []);
      else if (prototype === Object.prototype || prototype === null)
        copies.set(value, Object.create(prototype) as object);
    }
    return copies.get(value) ?? value;
  }

  const result = getCopy(root) as Value;
  // The loop also visits the entries that it adds, so no depth can overflow the stack.
  for (const [original, copy] of copies) {
    if (Array.isArray(copy)) for (const item of original as unknown[]) copy.push(getCopy(item));
    else
      for (const name of Reflect.ownKeys(original)) {
        const property = Object.getOwnPropertyDescriptor(original, name)!;
        if ("value" in property) property.value = getCopy(property.value);
        // An assignment is much faster, but would turn a getter into a constant, and `__proto__` into the prototype.
        const isOrdinary = "value" in property && property.enumerable && !(name in copy);
        if (isOrdinary) (copy as Record<PropertyKey, unknown>)[name] = property.value;
        else Object.defineProperty(copy, name, property);
      }
    Object.freeze(copy);
  }
  return result;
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
