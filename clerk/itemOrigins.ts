/** Finds the input of each item in an array that a schema has sorted, filtered or normalized. */

type Fields = Record<string, unknown>;

/** Limits how much of one item is indexed. An application's object may have cycles. */
const maxIndexedObjects = 32;
/** A field that fewer inputs have rules out too few of them to be worth a column. */
const minColumnShare = 1 / 8;

/** Maps each item of a schema's result together with its input, which has another index if the schema sorts or filters. */
export function mapWithOrigins(
  results: readonly unknown[],
  inputs: readonly unknown[],
  map: (result: unknown, input: unknown) => unknown,
): unknown[] {
  const origins = results.map((result, at) => {
    const input = inputs[at];
    return isObject(result) && isObject(input) && isSimilar(result, input) ? input : undefined;
  });
  let unused: UnusedInputs | undefined;
  const changed: number[] = [];
  for (const [at, result] of results.entries()) {
    if (!isObject(result) || origins[at] !== undefined) continue;
    unused ??= new UnusedInputs(inputs.filter((_, i) => origins[i] === undefined).filter(isObject));
    origins[at] = unused.takeSimilar(result);
    if (origins[at] === undefined) changed.push(at);
  }
  // The schema has normalized these items, so only their order identifies them.
  const rest = unused?.list() ?? [];
  if (changed.length === rest.length)
    for (const [nth, at] of changed.entries()) origins[at] = rest[nth];
  return results.map((result, at) => map(result, origins[at]));
}

interface Candidate {
  readonly input: Fields;
  readonly leaves: Map<string, unknown>;
  isTaken: boolean;
}

/** The candidates by their value of one field. One that lacks the field is similar to any value. */
interface Column {
  readonly byValue: Map<unknown, Candidate[]>;
  readonly lacking: Candidate[];
}

/** Indexes the inputs by their fields, because comparing each result with each input would take quadratic time. */
class UnusedInputs {
  /** This list and those of the columns are in reverse order, so that the first inputs are cheap to remove. */
  readonly #candidates: Candidate[];
  readonly #columns = new Map<string, Column>();

  constructor(inputs: readonly Fields[]) {
    this.#candidates = inputs
      .map((input) => ({ input, leaves: listLeaves(input), isTaken: false }))
      .toReversed();
    const counts = new Map<string, number>();
    for (const { leaves } of this.#candidates)
      for (const path of leaves.keys()) counts.set(path, (counts.get(path) ?? 0) + 1);
    for (const [path, count] of counts)
      if (count >= minColumnShare * inputs.length) this.#addColumn(path);
  }

  /** Removes and returns an input that is similar to `result`. */
  takeSimilar(result: Fields): Fields | undefined {
    for (const candidates of this.#narrow(result)) {
      while (candidates.at(-1)?.isTaken) candidates.pop();
      const found = candidates.findLast((it) => !it.isTaken && isSimilar(result, it.input));
      if (found === undefined) continue;
      found.isTaken = true;
      return found.input;
    }
    return undefined;
  }

  /** Returns the inputs that have not been taken, in their order. */
  list(): Fields[] {
    return this.#candidates.flatMap(({ input, isTaken }) => (isTaken ? [] : [input])).toReversed();
  }

  #addColumn(path: string): void {
    const column: Column = { byValue: new Map(), lacking: [] };
    for (const candidate of this.#candidates) {
      const value = candidate.leaves.get(path);
      if (value === undefined) column.lacking.push(candidate);
      else if (column.byValue.has(value)) column.byValue.get(value)!.push(candidate);
      else column.byValue.set(value, [candidate]);
    }
    this.#columns.set(path, column);
  }

  /** Returns the candidates that remain after the most selective field of `result`. They include all similar ones. */
  #narrow(result: Fields): Candidate[][] {
    let lists = [this.#candidates];
    let count = Infinity;
    for (const [path, value] of listLeaves(result)) {
      const column = this.#columns.get(path);
      if (column === undefined) continue;
      const equal = column.byValue.get(value) ?? [];
      if (equal.length + column.lacking.length < count) {
        lists = [equal, column.lacking];
        count = equal.length + column.lacking.length;
      }
    }
    return lists;
  }
}

/** Returns the strings, numbers and booleans in `item`, by their path and type. */
function listLeaves(item: Fields): Map<string, unknown> {
  const leaves = new Map<string, unknown>();
  const objects: [path: string, object: Fields][] = [["", item]];
  for (const [parent, object] of objects)
    for (const [name, value] of Object.entries(object)) {
      // The length keeps a name from being mistaken for a path.
      const path = `${parent}${name.length}:${name}`;
      if (!isObject(value)) {
        if (value !== null && value !== undefined) leaves.set(path + typeof value, value);
      } else if (objects.length < maxIndexedObjects) objects.push([path, value]);
    }
  return leaves;
}

/** Whether no string, number or boolean differs between the fields that both values have, at any depth. */
function isSimilar(result: unknown, input: unknown): boolean {
  if (result === input) return true;
  if (!isObject(result) || !isObject(input))
    return typeof result !== typeof input || typeof result === "object";
  return Object.keys(result).every((name) => isSimilar(result[name], input[name]));
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}
