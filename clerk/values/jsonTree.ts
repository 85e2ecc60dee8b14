/** Navigates and changes the results of `JSON.parse`. */

/** An object or an array. */
export type Fields = Record<string, unknown>;
export type Field = readonly [name: string, value: unknown];
export type Path = readonly string[];

export function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}

/** Visits an array's items by number, because `Object.keys` would turn each index into a string, which is slow. */
export function forEachField(
  json: Fields,
  visit: (field: unknown, name: string | number) => void,
): void {
  if (Array.isArray(json)) for (let at = 0; at < json.length; at++) visit(json[at], at);
  else for (const name of Object.keys(json)) visit(json[name], name);
}

/** Returns the objects in `json`, at any depth, without the arrays. */
export function listObjects(json: unknown): Fields[] {
  if (!isObject(json)) return [];
  const inner = Object.values(json).flatMap(listObjects);
  return Array.isArray(json) ? inner : [json, ...inner];
}

export function getAt(root: unknown, path: Path): Fields {
  return path.reduce((holder, name) => holder[name] as Fields, root as Fields);
}

/** Defines the field, because an assignment would not create one that is named `__proto__`. */
export function setAt(root: unknown, path: Path, value: unknown): void {
  const flags = { enumerable: true, writable: true, configurable: true };
  Object.defineProperty(getAt(root, path.slice(0, -1)), path.at(-1)!, { value, ...flags });
}

export function deleteAt(root: unknown, path: Path): void {
  delete getAt(root, path.slice(0, -1))[path.at(-1)!];
}
