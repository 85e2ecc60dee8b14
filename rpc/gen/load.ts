import { existsSync, readFileSync, realpathSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";
import protobuf from "protobufjs";
import { getErrorMessage } from "../../lib/errors.js";
import { SchemaError, Source } from "./locate.js";

/** A parsed .proto file. */
export interface LoadedFile {
  /** The file's import name, which is also its name in descriptors. */
  readonly name: string;
  readonly source: Source;
  readonly packageName: string;
  /** Canonical names of the imported files; may differ from the import statements. */
  readonly imports: readonly string[];
  /** Indexes into `imports` of the `import public` files. */
  readonly publicImports: readonly number[];
  /** `proto2`, `proto3`, or an edition: `2023`. */
  readonly syntax: string;
}

export interface Loaded {
  readonly root: protobuf.Root;
  /** Keyed by path, which is also the `filename` of the declared objects. Dependencies come first. */
  readonly files: ReadonlyMap<string, LoadedFile>;
}

const publicImport = /\bimport\s+public\s+["']([^"']+)["']/g;

/** protobufjs ships some of Google's .proto files here; the rest are in `protobuf.common`. */
const protobufjsDir = dirname(createRequire(import.meta.url).resolve("protobufjs/package.json"));

/**
 * Parses the files and their imports. Imports are resolved against `importPaths`, then the importing file's directory,
 * the working directory, and (for `google/protobuf/...`) protobufjs.
 * @throws SchemaError
 */
export function loadFiles(files: readonly string[], importPaths: readonly string[]): Loaded {
  const loader = new Loader(importPaths);
  for (const file of files) loader.loadMain(file);
  return { root: loader.root, files: loader.files };
}

class Loader {
  readonly root = new protobuf.Root();
  readonly files = new Map<string, LoadedFile>();
  readonly #importPaths: readonly string[];
  /** Import names of the loaded files, keyed by real path or by bundled name. */
  readonly #names = new Map<string, string>();

  constructor(importPaths: readonly string[]) {
    this.#importPaths = importPaths;
  }

  loadMain(file: string): void {
    const candidates = [file, ...this.#importPaths.map((path) => join(path, file))];
    const found = candidates.find((candidate) => existsSync(candidate)) ?? null;
    if (found === null) throw new SchemaError(`${file}: no such file`);
    this.#load(found, this.#importName(found));
  }

  /** Loads a file and returns its import name, which differs from `name` if it was already loaded under an alias. */
  #load(path: string, name: string): string {
    const real = realpathSync(path);
    const known = this.#names.get(real);
    if (known !== undefined) return known;
    this.#names.set(real, name);
    const source = new Source(path, readText(path));
    const parsed = this.#parse(source);
    const targets = [...(parsed.imports ?? []), ...(parsed.weakImports ?? [])];
    const imports = targets.map((target) => this.#import(source, target));
    const shared = Array.from(source.code.matchAll(publicImport), ([, target]) => target!);
    this.files.set(path, {
      name,
      source,
      packageName: parsed.package ?? "",
      imports,
      publicImports: shared.map((target) => targets.indexOf(target)),
      syntax: /^\s*(?:syntax|edition)\s*=\s*["'](\w+)["']/m.exec(source.code)?.[1] ?? "proto2",
    });
    return name;
  }

  #parse(source: Source): protobuf.IParserResult {
    try {
      // Sets the file name of parsed objects and errors. Missing from the protobufjs typings.
      Object.assign(protobuf.parse, { filename: source.file });
      const options = { keepCase: true, alternateCommentMode: true };
      return protobuf.parse(source.text, this.root, options);
    } catch (error) {
      throw source.parseError(error);
    }
  }

  /** Returns the name of the imported file. */
  #import(source: Source, target: string): string {
    const found = this.#find(source.file, target);
    if (found !== null) return this.#load(found, target);
    const bundled = protobuf.common.get(target);
    if (bundled === null) {
      throw source.errorAt(source.importPosition(target), `import "${target}": no such file`);
    }
    if (!this.#names.has(target)) this.#addBundled(target, bundled);
    return target;
  }

  /** Adds a file that protobufjs bundles in pre-parsed form. */
  #addBundled(name: string, bundled: protobuf.INamespace): void {
    this.#names.set(name, name);
    this.root.addJSON(bundled.nested ?? {});
    const namespace = this.root.lookup("google.protobuf");
    if (!(namespace instanceof protobuf.Namespace)) return;
    for (const object of namespace.nestedArray) object.filename ??= name;
    this.files.set(name, {
      name,
      source: new Source(name, ""),
      packageName: "google.protobuf",
      imports: [],
      publicImports: [],
      syntax: "proto3",
    });
  }

  #find(origin: string, target: string): string | null {
    const candidates = [
      ...this.#importPaths.map((path) => join(path, target)),
      join(dirname(origin), target),
      target,
    ];
    const found = candidates.find((candidate) => existsSync(candidate));
    if (found !== undefined) return found;
    const shipped = join(protobufjsDir, target);
    const isShipped = protobuf.common.get(target) === null && target.startsWith("google/");
    return isShipped && existsSync(shipped) ? shipped : null;
  }

  /** Returns a file's import name, relative to the import path that contains it, if any. */
  #importName(path: string): string {
    const real = realpathSync(path);
    for (const folder of this.#importPaths) {
      if (!existsSync(folder)) continue;
      const prefix = `${realpathSync(folder)}/`;
      if (real.startsWith(prefix)) return real.slice(prefix.length);
    }
    return path.replace(/^(?:\.?\.?\/)+/, "");
  }
}

function readText(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    const why = getErrorMessage(error);
    throw new SchemaError(`${path}: ${why}`, { cause: error });
  }
}
