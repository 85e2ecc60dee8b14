import { isObject } from "./jsonTree.js";

/** The objects or arrays that are deeply equal to each other. */
interface Group {
  readonly id: number;
  /** How many more of them the input has than the output. */
  surplus: number;
}

/**
 * Returns the objects and arrays that a schema's input and output hold equally often, with all those within them.
 * Wherever the schema has put them, they have lost no field. Both values are in JSON form.
 */
export function findIntact(input: unknown, output: unknown): Set<unknown> {
  const byContents = new Map<string, Group>();
  const byObject = new Map<unknown, Group>();
  /** Returns a text that only equal values share. It names an object by its group, which keeps the time linear. */
  const count = (json: unknown, step: number): string => {
    if (!isObject(json)) return JSON.stringify(json);
    // A schema returns the fields in its own order.
    const names = Object.keys(json).sort();
    const fields = names.map((name) => `${JSON.stringify(name)}:${count(json[name], step)}`);
    const contents = (Array.isArray(json) ? "[" : "{") + fields.join();
    const group = byContents.get(contents) ?? { id: byContents.size, surplus: 0 };
    group.surplus += step;
    byContents.set(contents, group);
    byObject.set(json, group);
    return `#${group.id}`;
  };
  count(input, 1);
  count(output, -1);

  const intact = new Set<unknown>();
  const collect = (json: unknown, isWithinIntact: boolean): void => {
    if (!isObject(json)) return;
    const isIntact = isWithinIntact || byObject.get(json)!.surplus === 0;
    if (isIntact) intact.add(json);
    for (const field of Object.values(json)) collect(field, isIntact);
  };
  collect(input, false);
  collect(output, false);
  return intact;
}
