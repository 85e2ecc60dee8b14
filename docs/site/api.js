// Reads the public API from the built declarations of the package's entry points.

import * as fs from "node:fs";
import path from "node:path";
import {
  Application,
  Comment,
  Converter,
  makeRecursiveVisitor,
  ReflectionKind,
  ReflectionType,
} from "typedoc";
import { clerkDefaults } from "../../dist/clerk/options.js";
import { nodeTables } from "../../dist/cluster/settings.js";
import { embeddedDefaults } from "../../dist/embed/options.js";
import { kvNodeTable, kvTable } from "../../dist/kvserver/options.js";
import { raftTable } from "../../dist/raft/options.js";
import { storageTable } from "../../dist/raft/persister/options.js";
import { rpcTable } from "../../dist/rpc/options.js";

const manifest = JSON.parse(fs.readFileSync("package.json", "utf8"));
/** Import specifiers by declaration file. */
const entryPoints = new Map(
  Object.entries(manifest.exports)
    .filter(([, file]) => file.endsWith(".js"))
    .map(([name, file]) => [
      path.resolve(file.replace(/\.js$/, ".d.ts")),
      path.posix.join(manifest.name, name),
    ]),
);

const isClerk = (file) => Number(entryPoints.get(file).endsWith("/clerk"));

const tables = { clerkDefaults, raftTable, rpcTable, storageTable };
const settings = { ...rpcTable, ...nodeTables.raft, ...storageTable, ...kvTable, ...kvNodeTable };
for (const [name, value] of Object.entries(embeddedDefaults))
  settings[name] = { ...settings[name], default: Number(value) };
settings.maxDataBytes = {
  ...settings.maxDataBytes,
  defaultText: "a quarter of the memory, up to 1 GiB",
};
const isSetting = ({ parent }) => ["StoreSettings", "ReplicaSettings"].includes(parent?.name);

/** Validates the docstrings and writes the reference to `directory` as Markdown. Returns null if they have errors. */
export async function writeReference(directory) {
  const app = await Application.bootstrapWithPlugins({
    // A name belongs to the first entry point that exports it, and the main one re-exports the Clerk's.
    entryPoints: [...entryPoints.keys()].toSorted((a, b) => isClerk(b) - isClerk(a)),
    tsconfig: "docs/site/tsconfig.json",
    name: "API reference",
    readme: "none",
    logLevel: "Warn",
    skipErrorChecking: true,
    disableSources: true,
    excludeExternals: true,
    excludeInternal: true,
    excludeProtected: true,
    sort: ["source-order"],
    sortEntryPoints: false,
    requiredToBeDocumented: [
      "Module",
      "Enum",
      "EnumMember",
      "Variable",
      "Function",
      "Class",
      "Interface",
      "TypeAlias",
      "Constructor",
      "Property",
      "Method",
      "GetSignature",
    ],
    validation: { notDocumented: true, notExported: true, invalidLink: true },
    plugin: [import.meta.resolve("typedoc-plugin-markdown")],
    outputs: [{ name: "markdown", path: path.resolve(directory) }],
    entryFileName: "index",
    hidePageHeader: true,
    useCodeBlocks: true,
    expandObjects: true,
    indexFormat: "table",
    parametersFormat: "table",
    enumMembersFormat: "table",
  });
  app.converter.on(Converter.EVENT_CREATE_DECLARATION, (context, reflection) => {
    const [declaration] = context.getSymbolFromReflection(reflection)?.declarations ?? [];
    if (reflection.kindOf(ReflectionKind.Module))
      reflection.name = entryPoints.get(path.resolve(declaration.fileName));
    // An option is declared in the type of its table: `const rpcTable: { keepaliveMs: … }`.
    const table = isSetting(reflection)
      ? settings
      : tables[declaration?.parent?.parent?.name?.text];
    if (table?.[reflection.name] !== undefined) describeOption(reflection, table[reflection.name]);
  });
  app.converter.on(Converter.EVENT_RESOLVE_END, ({ project }) => simplify(project));

  const project = await app.convert();
  if (project === undefined) return null;
  app.validate(project);
  if (app.logger.hasErrors() || app.logger.hasWarnings()) return null;
  await app.generateOutputs(project);
  if (app.logger.hasErrors() || app.logger.hasWarnings()) return null;
  typeInlineMethods(project);
  return project;
}

/** As text, TypeDoc gives a method of an inline object type the type `any`. Its Markdown plugin needs no such help. */
function typeInlineMethods(project) {
  for (const method of project.getReflectionsByKind(ReflectionKind.Method))
    if (method.parent.kindOf(ReflectionKind.TypeLiteral))
      method.type = new ReflectionType({ getNonIndexSignatures: () => method.signatures });
}

/** TypeDoc reads the tuple `[...Reads, Entry]` as `[...Reads[], Entry]`. */
const restRepair = makeRecursiveVisitor({
  rest(type) {
    const inner = type.elementType.elementType;
    const constraint = inner?.refersToTypeParameter ? inner.reflection?.type : undefined;
    if ((constraint?.target ?? constraint)?.type === "array") type.elementType = inner;
  },
});

const isPublic = (type) => type.reflection !== undefined || type.package !== manifest.name;

/** Omits internal base classes and the origin of inherited members, repairs tuples, and names destructured parameters. */
function simplify(project) {
  for (const reflection of Object.values(project.reflections)) {
    reflection.inheritedFrom = reflection.overwrites = reflection.implementationOf = undefined;
    reflection.implementedTypes &&= reflection.implementedTypes.filter(isPublic);
    reflection.extendedTypes &&= reflection.extendedTypes.filter(isPublic);
    if (reflection.extendedTypes) reflection.typeHierarchy.types = reflection.extendedTypes;
    if (reflection.extendedTypes?.length === 0)
      reflection.extendedTypes = reflection.typeHierarchy = undefined;
    reflection.type?.visit(restRepair);
    if (reflection.name === "__namedParameters")
      reflection.name = (reflection.type.name ?? "options").replace(/^./, (c) => c.toLowerCase());
  }
}

/** Adds an option's help text, range and default from its table, so that they can't differ from the code. */
function describeOption(reflection, option) {
  const { description, expected, default: initial = option } = option;
  if (description !== undefined) {
    reflection.comment ??= new Comment();
    reflection.comment.summary.unshift({ kind: "text", text: `${description}\n\n` });
  }
  // Validation reports an option that has neither a docstring nor a help text.
  if (reflection.comment === undefined) return;
  // An empty string stands for an option that is not set, and is not a valid value.
  if (initial !== "") reflection.defaultValue = option.defaultText ?? JSON.stringify(initial);
  const sentences = [
    expected !== undefined && `Must be ${expected}.`,
    initial !== "" && `Default: ${reflection.defaultValue}.`,
  ];
  const text = `\n\n${sentences.filter(Boolean).join(" ")}`;
  reflection.comment.summary.push({ kind: "text", text });
}

/** Returns a sidebar for each entry point, which lists the other entry points and its own pages in `directory`. */
export function createApiSidebars(directory) {
  const kinds = ["functions", "classes", "interfaces", "type-aliases", "variables"];
  const listPages = (name) =>
    kinds
      .filter((kind) => fs.existsSync(`${directory}/${name}/${kind}`))
      .flatMap((kind) =>
        fs.readdirSync(`${directory}/${name}/${kind}`).map((file) => {
          const text = path.basename(file, ".md");
          return { text, link: `/api/${name}/${kind}/${text}` };
        }),
      );
  const names = [...entryPoints.values()];
  const items = names.map((name) => ({ text: name, link: `/api/${name}/` }));
  const overview = { text: "API reference", link: "/api/", items };
  return Object.fromEntries([
    ["/api/", [overview]],
    ...names.map((name) => [`/api/${name}/`, [overview, { text: name, items: listPages(name) }]]),
  ]);
}
