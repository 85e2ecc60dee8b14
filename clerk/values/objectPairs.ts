/**
 * Pairs the objects of a schema's input with those of its output. Only objects in the same place are paired, and only
 * where the schema can't have moved them. Both values are in JSON form.
 */

import {
  deleteAt,
  type Field,
  type Fields,
  forEachField,
  getAt,
  isObject,
  type Path,
  setAt,
} from "./jsonTree.js";
import { classifyFields, type Probe } from "./knownFields.js";
import { copyJson, equalsJson } from "./plainJson.js";

/** What the input and the output have at `path`. */
export interface Pair<Value = Fields> {
  readonly input: Value;
  readonly output: Value;
  readonly path: Path;
}

interface Pairing {
  readonly paired: Pair[];
  /** The outermost places in which the schema may have moved objects. */
  readonly unpaired: Pair<unknown>[];
}

/** @param reordered the result of `findReordered`, if the caller has it. */
export function pairObjects(
  input: unknown,
  output: unknown,
  probe: Probe,
  reordered = findReordered(input, output, probe),
): Pairing {
  const pairing = pairByPlace(input, output, reordered);
  // If the output lacks an object on which it depends, the schema may have renamed that field or that key of a record.
  const missing = pairing.paired.flatMap((pair) =>
    listStripped(pair).flatMap(([name, value]) => (isObject(value) ? [[...pair.path, name]] : [])),
  );
  const { unknown } = classifyFields(input, missing, probe);
  if (unknown.size === missing.length) return pairing;
  const suspects = missing.filter((path) => !unknown.has(path));
  const without = copyJson(input);
  for (const path of suspects) deleteAt(without, path);
  if (equalsJson(probe(without).value, output)) return pairing;
  const holders = suspects.map((path) => getAt(output, path.slice(0, -1)));
  return pairByPlace(input, output, new Set([...reordered, ...holders]));
}

export function listStripped({ input, output }: Pair): Field[] {
  const names = Object.keys(input).filter((name) => !Object.hasOwn(output, name));
  return names.map((name) => [name, input[name]]);
}

/** @param moved the arrays and objects of `output` whose contents can't be paired. */
export function pairByPlace(input: unknown, output: unknown, moved: ReadonlySet<unknown>): Pairing {
  const pairing: Pairing = { paired: [], unpaired: [] };
  const visit = (from: unknown, to: unknown, path: Path): void => {
    if (!isObject(from)) return;
    if (!hasShapeOf(from, to) || moved.has(to)) {
      pairing.unpaired.push({ input: from, output: to, path });
      return;
    }
    if (!Array.isArray(from)) pairing.paired.push({ input: from, output: to, path });
    forEachField(from, (field, name) => {
      if (isObject(field) && Object.hasOwn(to, name))
        visit(field, to[name], [...path, String(name)]);
    });
  };
  visit(input, output, []);
  return pairing;
}

/** Returns the arrays of `output` that the schema may have sorted or renumbered, and not only changed item by item. */
export function findReordered(input: unknown, output: unknown, probe: Probe): Set<unknown[]> {
  const changed = findChangedArrays(input, output);
  if (changed.size === 0) return changed;
  const findUnstable = (candidate: unknown): Set<unknown[]> => {
    const { value, issues } = probe(candidate);
    return issues ? changed : findChangedArrays(value, output);
  };
  // A schema that sorts or renumbers the items undoes their reversal.
  for (const items of changed) items.reverse();
  const whenReversed = findUnstable(copyJson(output));
  for (const items of changed) items.reverse();
  // A schema that sorts by a field that it strips moves the items again if they get each other's fields.
  const whole = copyJson(output);
  for (const pair of pairByPlace(input, output, new Set()).paired)
    for (const [name, value] of listStripped(pair)) setAt(whole, [...pair.path, name], value);
  const whenWhole = findUnstable(copyJson(whole));
  return new Set([...changed].filter((items) => whenReversed.has(items) || whenWhole.has(items)));
}

/** Returns the arrays of objects in `output` that differ from those in `input` by more than stripped fields. */
function findChangedArrays(input: unknown, output: unknown): Set<unknown[]> {
  const changed = new Set<unknown[]>();
  const isUnchanged = (from: unknown, to: unknown): boolean => {
    if (!isObject(to)) return from === to;
    const source = hasShapeOf(to, from) ? from : undefined;
    let isSame = source !== undefined;
    // Visit every field, because each may hold a changed array.
    forEachField(to, (field, name) => {
      if (!isUnchanged(source?.[name], field)) isSame = false;
    });
    if (isSame) return true;
    if (Array.isArray(to) && to.flat(Infinity).some(isObject)) changed.add(to);
    return false;
  };
  isUnchanged(input, output);
  return changed;
}

/** Whether both are objects, or arrays of one length. */
function hasShapeOf(value: Fields, other: unknown): other is Fields {
  if (Array.isArray(other)) return Array.isArray(value) && value.length === other.length;
  return isObject(other) && !Array.isArray(value);
}
