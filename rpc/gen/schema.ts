/** Compiles .proto files to the descriptors that protoc would produce. */

import { existsSync, readFileSync, realpathSync } from "node:fs";
import { dirname, join, sep } from "node:path";
import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import { pushAll } from "../../lib/arrays.js";
import { getErrorMessage } from "../../lib/errors.js";
import { fieldTypes, type EnumDescriptor, type FieldDescriptor } from "../protobuf/descriptors.js";
import { createRoot, decodeFiles, getFeature } from "../protobuf/parseSchema.js";
import { errorIn, Symbols } from "./link.js";
import { encodeOptions } from "./options.js";
import { parseFile, type Declaration, type Import, type ParsedFile } from "./parse.js";
import { errorAt, SchemaError, Tokens } from "./tokenizer.js";
import { readBuiltInFile } from "./wellKnown.js";

export { SchemaError };

/** All declarations of a set of .proto files. */
export interface Schema {
  /** A serialized google.protobuf.FileDescriptorSet, dependencies first. */
  readonly descriptorSet: Uint8Array;
  /** The same declarations, resolved and with their comments. */
  readonly root: protobuf.Root;
  /** In file order. */
  readonly messages: readonly protobuf.Type[];
  readonly enums: readonly protobuf.Enum[];
  readonly services: readonly protobuf.Service[];
}

/**
 * Compiles the files and their imports. Imports are resolved against `importPaths`, then the importing file's
 * directory, the working directory, and the built-in files.
 * @throws SchemaError prefixed with `file:line`.
 */
export function loadSchema(paths: readonly string[], importPaths: readonly string[]): Schema {
  const loader = new Loader(importPaths);
  for (const path of paths) loader.loadMain(path);
  const { files, symbols } = loader;
  const declarations = files.flatMap((file) => file.declarations);
  const serialize = (): Uint8Array =>
    descriptor.FileDescriptorSet.encode({ file: files.map((file) => file.descriptor) }).finish();
  for (const declaration of declarations) encodeOptions(declaration, symbols, null);
  const root = createRoot(decodeFiles(serialize()));
  for (const declaration of declarations) {
    encodeOptions(declaration, symbols, root);
    completeObject(root, declaration);
  }
  const objects = listNested(root);
  return {
    descriptorSet: serialize(),
    root,
    messages: objects.filter((object) => object instanceof protobuf.Type),
    enums: objects.filter((object) => object instanceof protobuf.Enum),
    services: objects.filter((object) => object instanceof protobuf.Service),
  };
}

export function listNested({ nestedArray }: protobuf.NamespaceBase): protobuf.ReflectionObject[] {
  return nestedArray.flatMap((nested) =>
    nested instanceof protobuf.Namespace ? [nested, ...listNested(nested)] : [nested],
  );
}

/** Returns `package.Message`, without protobufjs's leading dot. */
export function getFullName(object: protobuf.ReflectionObject): string {
  return object.fullName.replace(/^\./, "");
}

class Loader {
  /** Dependencies come first. */
  readonly files: ParsedFile[] = [];
  readonly symbols = new Symbols();
  readonly #importPaths: readonly string[];
  /** Keyed by real path, or by the import path of a built-in file. Includes the files that are still being loaded. */
  readonly #parsed = new Map<string, ParsedFile>();
  /** What importing a file makes visible: the file and its transitive public imports. */
  readonly #exported = new Map<ParsedFile, readonly ParsedFile[]>();

  constructor(importPaths: readonly string[]) {
    this.#importPaths = importPaths;
  }

  loadMain(file: string): void {
    const candidates = [file, ...this.#importPaths.map((path) => join(path, file))];
    const path = candidates.find((candidate) => existsSync(candidate));
    if (path === undefined) throw new SchemaError(`${file}: no such file`);
    this.#load(path, this.#getImportName(path), null);
  }

  #import(origin: string, { target, start }: Import): ParsedFile {
    const candidates = [...this.#importPaths, dirname(origin), "."].map((dir) => join(dir, target));
    const path = [...candidates, target].find((candidate) => existsSync(candidate));
    const builtIn = path === undefined ? readBuiltInFile(target) : null;
    if (path === undefined && builtIn === null)
      throw errorAt(start, `import "${target}": no such file; add its root with --proto-path`);
    const file = this.#load(path ?? target, target, builtIn);
    if (!this.#exported.has(file)) throw errorAt(start, `import "${target}": circular import`);
    return file;
  }

  /** A file keeps the name under which it was first loaded. */
  #load(path: string, name: string, builtIn: string | null): ParsedFile {
    const key = builtIn === null ? realpathSync(path) : path;
    const known = this.#parsed.get(key);
    if (known !== undefined) return known;
    const file = parseFile(path, builtIn ?? readText(path));
    // Imports relative to different directories can give two files the same name.
    const names = new Set(Array.from(this.#parsed.values(), (each) => each.descriptor.name));
    file.descriptor.name = names.has(name) ? this.#getImportName(path) : name;
    while (names.has(file.descriptor.name)) file.descriptor.name = `_/${file.descriptor.name}`;
    this.#parsed.set(key, file);

    const { dependency, publicDependency, weakDependency, optionDependency } = file.descriptor;
    const [visible, exported]: [ParsedFile[], ParsedFile[]] = [[], [file]];
    for (const statement of file.imports) {
      const { modifier } = statement;
      const imported = this.#import(path, statement);
      const list = modifier === "option" ? optionDependency : dependency;
      if (!list.includes(imported.descriptor.name)) list.push(imported.descriptor.name);
      const index = list.indexOf(imported.descriptor.name);
      pushAll(visible, this.#exported.get(imported)!);
      if (modifier === "weak") weakDependency.push(index);
      if (modifier !== "public") continue;
      publicDependency.push(index);
      pushAll(exported, this.#exported.get(imported)!);
    }
    this.symbols.link(file, visible);
    // A file that is exported along several paths would otherwise multiply with each level of imports.
    this.#exported.set(file, [...new Set(exported)]);
    this.files.push(file);
    return file;
  }

  /** Returns a file's name relative to the import path that contains it, if any. */
  #getImportName(path: string): string {
    const real = realpathSync(path);
    const prefix = this.#importPaths
      .filter((folder) => existsSync(folder))
      .map((folder) => join(realpathSync(folder), sep))
      .find((folder) => real.startsWith(folder));
    const name = prefix === undefined ? path : real.slice(prefix.length);
    return name.replaceAll(sep, "/").replace(/^(?:\.?\.?\/)+/, "");
  }
}

function readText(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    throw new SchemaError(`${path}: ${getErrorMessage(error)}`, { cause: error });
  }
}

/** Adds what protobufjs does not take from a descriptor, and makes the checks that depend on options. */
function completeObject(root: protobuf.Root, declaration: Declaration): void {
  const { kind, fullName, comment } = declaration;
  if (kind === "File" || kind === "ExtensionRange") return;
  const names = fullName.split(".");
  const name = names.pop()!;
  // Null inside a map entry, which has no object of its own.
  const scope = names.reduce<protobuf.NamespaceBase | null>(
    (outer, inner) => (outer?.get(inner) ?? null) as protobuf.NamespaceBase | null,
    root,
  );
  if (kind === "EnumValue") {
    for (const sibling of scope!.nestedArray)
      if (
        sibling instanceof protobuf.Enum &&
        comment !== null &&
        Object.hasOwn(sibling.values, name)
      )
        sibling.comments[name] = comment;
    return;
  }
  const object = scope?.get(name) ?? null;
  if (object === null) return;
  object.comment = comment;
  if (object.getOption("message_set_wire_format") === true)
    throw errorIn(declaration, "the MessageSet wire format is not supported");
  if (object instanceof protobuf.Enum) {
    const isOpen = getFeature(object, "enum_type") === "OPEN";
    if (isOpen && (declaration.descriptor as EnumDescriptor).value[0]!.number !== 0)
      throw errorIn(declaration, "the first value of an open enum must be 0");
  }
  const { type, defaultValue } = declaration.descriptor as FieldDescriptor;
  if (object instanceof protobuf.Field && type === fieldTypes.bytes && defaultValue !== undefined) {
    // protobufjs expects base64, not escape sequences.
    const base64 = new Tokens(fullName, `"${defaultValue}"`).readBytes().toString("base64");
    for (const field of [object, object.extensionField])
      field?.setOption("default", base64).resolve();
  }
}
