/** Asks a schema which fields it knows. Standard Schema has no reflection, so this parses altered copies of a value. */

import { type Path, setAt } from "./jsonTree.js";
import { copyJson } from "./plainJson.js";

/** Runs the schema, and never throws. Returns its result in JSON form, or else the paths of its issues. */
export type Probe = (input: unknown) => { readonly value?: unknown; readonly issues?: Path[] };

/** A field that is in neither set is undecided, and callers must assume the worse answer. */
export interface Verdicts {
  readonly known: Set<Path>;
  readonly unknown: Set<Path>;
}

/** Each round parses the whole value, so this keeps the time linear. */
const maxRounds = 64;
/** No schema declares this field. */
const controlName = "mprpc-raft control field";

/**
 * Replaces the fields of `input` at `paths` by a marker that has no JSON type. A schema that knows a field rejects the
 * marker or returns it, and one that doesn't know the field strips it.
 */
export function classifyFields(input: unknown, paths: readonly Path[], probe: Probe): Verdicts {
  const [known, unknown] = [new Set<Path>(), new Set<Path>()];
  /** Returns the distinct paths of the issues that markers at `fields` cause. */
  const probeWithMarkers = (fields: readonly Path[]): Path[] => {
    const altered = copyJson(input);
    for (const path of sortInnerFirst(fields)) setAt(altered, path, createMarker(known, path));
    const { issues = [] } = probe(altered);
    return [...new Map(issues.map((path) => [toKey(path), path])).values()];
  };
  /** The undecided fields, and their groups. A round replaces one field of each group. */
  const open = new Map(paths.map((path) => [path, toKey(path)]));
  for (let round = 0; open.size > 0 && round < maxRounds; round++) {
    const byGroup = new Map([...open].map(([path, group]) => [group, path]));
    const batch = [...byGroup.values()];
    const issues = probeWithMarkers(batch);
    const blamed: Path[] = [];
    for (const [place, suspects] of findSuspects(batch, issues))
      if (suspects.length === 1) blamed.push(...suspects);
      // A union reports one issue for a whole object, so its fields take turns.
      else for (const path of suspects) open.set(path, place);
    // If the schema moves objects before it validates them, an issue's path names the wrong field. Then all take turns.
    const isConfirmed = blamed.length === 0 || probeWithMarkers(blamed).length >= blamed.length;
    if (isConfirmed) for (const path of blamed) known.add(path);
    else for (const path of open.keys()) open.set(path, toKey([]));
    for (const path of batch) {
      if (issues.length === 0 && !known.has(path)) unknown.add(path);
      if (issues.length === 0 || known.has(path)) open.delete(path);
    }
  }
  if (known.size > 0 && noticesEveryMarker(input, [...known], probe)) known.clear();
  return { known, unknown };
}

/**
 * Whether the schema strips an undeclared field beside `paths`, and yet notices a marker there. It then inspects its
 * whole input first, as `z.json()` does, so its reaction to a marker proves nothing.
 */
function noticesEveryMarker(input: unknown, paths: readonly Path[], probe: Probe): boolean {
  const probeControls = (create: (path: Path) => unknown): ReturnType<Probe> => {
    const altered = copyJson(input);
    for (const path of paths) setAt(altered, [...path.slice(0, -1), controlName], create(path));
    return probe(altered);
  };
  const plain = probeControls(() => null);
  if (plain.issues || JSON.stringify(plain.value).includes(controlName)) return false;
  const returned = new Set<Path>();
  return (
    probeControls((path) => createMarker(returned, path)).issues !== undefined || returned.size > 0
  );
}

/** Without a prototype, the marker can't be coerced. The probe calls `toJSON` if the schema returns the marker. */
function createMarker(known: Set<Path>, path: Path): unknown {
  const marker = Object.assign(() => {}, { toJSON: () => void known.add(path) });
  return Object.setPrototypeOf(marker, null);
}

/** Returns the innermost place around each issue that has markers, with those markers. */
function findSuspects(markers: readonly Path[], issues: readonly Path[]): Map<string, Path[]> {
  if (issues.length === 0) return new Map();
  const within = new Map<string, Path[]>();
  for (const path of sortInnerFirst(markers)) {
    within.delete(toKey(path));
    for (const key of listKeys(path)) {
      if (!within.has(key)) within.set(key, []);
      within.get(key)!.push(path);
    }
  }
  const places = issues.map((path) => listKeys(path).find((key) => within.has(key))!);
  return new Map(places.map((place) => [place, within.get(place)!]));
}

/** The marker of an outer field replaces those within it, so it comes last. */
function sortInnerFirst(paths: readonly Path[]): Path[] {
  return paths.toSorted((a, b) => b.length - a.length);
}

/** Returns the keys of `path` and of its ancestors, innermost first. */
function listKeys(path: Path): string[] {
  return Array.from({ length: path.length + 1 }, (_, up) => toKey(path.slice(0, path.length - up)));
}

function toKey(path: Path): string {
  return JSON.stringify(path);
}
