import protobuf from "protobufjs";
import type { Int64 } from "./fields.js";
import { runPbjs, type Module } from "./pbjs.js";
import { classPathOf, identifiersFor, type Schema } from "./schema.js";

export type { Module } from "./pbjs.js";

/** What the edited code may need of the runtime. The code has a `$` before each of these names. */
const runtimeNames = ["MessageReader", "utilWithoutLong", "integerKey", "bigintKey", "booleanKey"];

/** Generates the message classes, and a short alias for each message that is in a package. */
export async function generateMessages(
  schema: Schema,
  runtime: string,
  int64: Int64,
): Promise<Module> {
  const made = await runPbjs(schema.root, int64);
  const header = `// Made by mprpc gen from .proto files. Changes are lost.\n`;
  const js = [header, throughRuntime(selfContained(made.js), runtime), "\n"];
  const dts = [header, throughRuntime(fromRoot(schema, made.dts), runtime), "\n"];
  for (const [name, path] of aliases(schema)) {
    js.push(`export const ${name} = ${path};\n`);
    dts.push(`export import ${name} = ${path};\n`);
  }
  return { js: js.join(""), dts: dts.join("") };
}

/**
 * Makes the code import protobufjs from the runtime. So there is only one copy of protobufjs, and users need not
 * depend on it.
 */
function throughRuntime(source: string, runtime: string): string {
  const imported = /^import (?:\* as )?\$protobuf from "protobufjs\/minimal\.js";$/m;
  if (!imported.test(source)) throw unknownPbjs();
  const used = runtimeNames.filter((name) => source.includes(`$${name}`));
  const names = ["protobuf", ...used].map((name) => `${name} as $${name}`).join(", ");
  return source.replace(imported, `import { ${names} } from ${JSON.stringify(runtime)};`);
}

/**
 * Makes the code independent of what the process shares through protobufjs. It reads 64-bit integers as the runtime
 * does, and keeps its classes out of the registry, where other code with the same names would replace them.
 */
function selfContained(js: string): string {
  const changed = js
    .replace("$Reader = $protobuf.Reader", () => "$Reader = $MessageReader")
    .replace("$util = $protobuf.util", () => "$util = $utilWithoutLong")
    .replace(/^const \$root = \$protobuf\.roots.*$/m, () => "const $root = {};");
  if (/\$protobuf\.(?:Reader|roots|util(?!\.toJSONOptions))/.test(changed)) throw unknownPbjs();
  return changed;
}

function unknownPbjs(): Error {
  return new Error("this version of pbjs imports protobufjs in an unknown way; use another one");
}

/**
 * pbjs refers to a type by its full name, `chat.Text`. Inside a package that has a `chat` of its own, such as the
 * package `chat` with a message `chat`, TypeScript would take that one. So these names then begin at the module.
 */
function fromRoot(schema: Schema, dts: string): string {
  const within = namesWithin(schema.root);
  const hidden = schema.root.nestedArray.filter(({ name }) => within.has(name)).map(classPathOf);
  if (hidden.length === 0) return dts;
  const reference = new RegExp(`(?<![\\w.$])(?=(?:${hidden.join("|")})\\.)`, "g");
  const lines = dts
    .split("\n")
    .map((line) => (/^\s*(?:\*|\/\*)/.test(line) ? line : line.replaceAll(reference, "$$root.")));
  return `import type * as $root from "./messages.js";\n${lines.join("\n")}`;
}

/** The names of all declarations that are not at the top. */
function namesWithin(namespace: protobuf.NamespaceBase): Set<string> {
  const names = new Set<string>();
  for (const nested of namespace.nestedArray) {
    if (!(nested instanceof protobuf.Namespace)) continue;
    for (const { name } of nested.nestedArray) names.add(name);
    for (const name of namesWithin(nested)) names.add(name);
  }
  return names;
}

/** The last names of top-level messages and enums of packages, if they are unique. */
function aliases(schema: Schema): readonly (readonly [string, string])[] {
  const packaged = [...schema.messages, ...schema.enums].filter(({ parent }) => isPackage(parent));
  const exported = new Set(schema.root.nestedArray.map(({ name }) => name));
  return [...identifiersFor(packaged)]
    .filter(([{ name }, alias]) => alias.startsWith(name) && !exported.has(alias))
    .map(([object, alias]) => [alias, classPathOf(object)]);
}

function isPackage(parent: protobuf.ReflectionObject | null): boolean {
  return (
    parent !== null && !(parent instanceof protobuf.Type) && !(parent instanceof protobuf.Root)
  );
}
