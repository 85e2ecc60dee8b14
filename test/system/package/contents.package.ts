/** Checks what the tarball contains, and that it works on each runtime. */

import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { transformSync } from "esbuild";
import { expect, test } from "vitest";
import { command as docs } from "../../../cli/docs.js";
import { execute } from "../../support/subprocess.js";
import { outputOf, runInTerminal } from "../../support/terminal.js";
import { hasTool } from "../../support/tools.js";
import { installed, packageDir, startServer } from "./installed.js";

const read = (file: string): string => readFileSync(path.join(packageDir, file), "utf8");

test("the package is small, and has no tests, tools or sources that the docs don't link to", () => {
  const expected =
    /^(\w+\.md|LICENSE|package\.json|nodes\.conf|proto\/\w+\.proto|(dist|docs|examples)\/.*)$/;
  const others = installed.files.filter((file) => !expected.test(file));
  const described = [
    "clerk",
    "cluster",
    "embed",
    "kvserver",
    "raft",
    "raft/persister",
    "raft/raftRpcUtil",
    "rpc",
    "test",
    "test/raft",
  ];
  const readmes = described.map((directory) => `${directory}/README.md`);
  expect(others.sort()).toEqual(["cluster/admin/apiTypes.ts", ...readmes].sort());
  const unwanted = /^(dist\/tools|dist\/test|docs\/site)\/|\.map$|\.test\.|node_modules/;
  expect(installed.files.filter((file) => unwanted.test(file))).toEqual([]);
  expect(installed.unpackedBytes).toBeLessThan(10_000_000);
});

test("every tool resolves an entry point to the same file", () => {
  const { exports } = JSON.parse(read("package.json")) as { exports: object };
  for (const target of Object.values(exports)) expect(target).toBeTypeOf("string");
});

test.each([
  ["gzip in base64", /H4sIA/],
  ["a line break inside a string", /\\\n/],
  ["a reference to a source map", /^\/\/# sourceMappingURL=/m],
  ["minified statements", /(;(const|let|return) \S.*){2}/],
])("no script contains %s", (_, pattern) => {
  const scripts = installed.files.filter((file) => /\.c?js$/.test(file));
  expect(scripts.filter((file) => pattern.test(read(file)))).toEqual([]);
});

test("a stack trace of the worker names a line of a published file", async () => {
  const program = `require("mprpc-raft").startNode({ dataDir: "package.json/data" }).catch(console.log)`;
  const { stdout } = await execute(process.execPath, ["-e", program], { cwd: installed.project });
  const [, file, line, column] = /mprpc-raft\/(\S+workerScript\.cjs):(\d+):(\d+)/.exec(stdout)!;
  const text = read(file!).split("\n")[Number(line) - 1]!;
  expect(text.slice(Number(column) - 1)).toMatch(/^new \w*Error\(/);
});

test("the package has no script that npm would run or warn about at installation", () => {
  const { scripts } = JSON.parse(read("package.json")) as { scripts: object };
  expect(
    Object.keys(scripts).filter((name) => /^((pre|post)?install|prepare)$/.test(name)),
  ).toEqual([]);
  expect(installed.warnings).not.toMatch(/script/);
});

test("the package has the licenses of the code that it bundles", () => {
  const licenses = read("dist/licenses.txt");
  for (const name of ["@prometheus-io/client", "long", "preact", "protobufjs"])
    expect(licenses).toMatch(new RegExp(`^${name} \\d+\\.\\d+\\.\\d+$`, "m"));
});

test.each([
  ["Clerk", "clerk"],
  ["RaftCore", "raft-core"],
  ["WalPersister", "raft-persister"],
  ["ClusterNode", "cluster"],
])("a stack trace shows %s in a file that is named after its layer", (name, prefix) => {
  const scripts = installed.files.filter((file) => file.endsWith(".js"));
  expect(scripts.find((file) => read(file).includes(`\nvar ${name} = class `))).toContain(
    `/${prefix}`,
  );
});

test("the pages link only to files in the package", () => {
  const missing = installed.files
    .filter((file) => file.endsWith(".md"))
    .flatMap((page) =>
      [...read(page).matchAll(/\]\(([^)#:\s]+)(?:#[^)]*)?\)/g)]
        .filter(([, link]) => !existsSync(path.join(packageDir, path.dirname(page), link!)))
        .map(([, link]) => `${page}: ${link}`),
    );
  expect(missing).toEqual([]);
});

test("messages cite the docs as commands that work, and not as paths", async () => {
  // Comments may cite paths, so remove them.
  const code = installed.files
    .filter((file) => /^dist\/cjs\/.*\.js$/.test(file))
    .map((file) => transformSync(read(file), { minifyWhitespace: true }).code)
    .join("\n");
  expect(code.match(/.{0,40}\b(docs|deploy|examples)\/[\w/-]+\.\w+/g)).toBeNull();
  const texts = installed.files.filter((file) =>
    /^(examples\/deploy|docs)\/.*\.(ya?ml|sh|json)$/.test(file),
  );
  const cited = [code, ...texts.map(read)].join().matchAll(/"npx mprpc-raft (docs[ a-z/-]*)\\?"/g);
  const commands = new Set([...cited].map(([, command]) => command!));
  expect(commands.size).toBeGreaterThan(10);
  for (const command of commands) await outputOf(runInTerminal(docs, command.split(" ").slice(1)));
});

test("nothing tells the reader to run npx with the name of another package", () => {
  // Outside a project, `npx mprpc` would download the package named mprpc.
  const pattern = /\b(npx|npm exec|bunx|dlx)\s+(-\S*\s+)*mprpc(?!-raft)/;
  expect(installed.files.filter((file) => pattern.test(read(file)))).toEqual([]);
});

test.runIf(hasTool("publint"))("publint reports no warnings", async () => {
  expect((await execute("publint", ["--strict", installed.tarball])).stdout).toContain("All good");
});

test.runIf(hasTool("attw"))("the types are right for every module resolution", async () => {
  const { stdout } = await execute("attw", [installed.tarball]).catch(
    (error: unknown) => error as { readonly stdout: string },
  );
  expect(stdout).toContain("No problems found");
});

const clerkProgram = `
import { Clerk, ClerkError } from "mprpc-raft/clerk";

const clerk = new Clerk(process.argv[2]);
await clerk.put("a", "1");
const events = clerk.watchRange({ prefix: "a" }, { initial: true })[Symbol.asyncIterator]();
const types = [(await events.next()).value.type];
await clerk.withLock("job", () => clerk.transaction().put("a", "2").commit());
types.push((await events.next()).value.type);
await events.return();
await clerk.put("b", "text");
const error = await clerk.add("b", 1).catch((thrown) => thrown);
console.log([await clerk.get("a"), ...types, error instanceof ClerkError].join());
await clerk.close();
`;

test.for([
  ["node20", /^v20\./, []],
  ["node24", /^v24\./, []],
  ["bun", /^\d/, ["--no-install"]],
  ["deno", /^deno/, ["run", "--allow-all", "--no-lock", "--node-modules-dir=manual"]],
] as const)("the Clerk works on %s", async ([runtime, version, flags], { skip }) => {
  skip(!hasTool(runtime));
  expect((await execute(runtime, ["--version"])).stdout).toMatch(version);
  const cwd = installed.project;
  writeFileSync(path.join(cwd, "clerk.mjs"), clerkProgram);
  const env = { ...process.env, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1" };
  const args = [...flags, "clerk.mjs", await startServer()];
  expect((await execute(runtime, args, { cwd, env })).stdout).toBe("2,reset,put,true\n");
});
