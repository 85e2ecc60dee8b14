import { readdirSync, readFileSync } from "node:fs";
import path from "node:path";
import { expect, test } from "vitest";

test.each([
  ["dependencies", "a caret range", /^\^\d+\.\d+\.\d+$/],
  ["devDependencies", "an exact version", /^(npm:[\w-]+@)?\d+\.\d+\.\d+$/],
])("each of the %s has %s", (kind, _, pattern) => {
  const manifest = JSON.parse(readFileSync("package.json", "utf8")) as Record<string, object>;
  const versions = Object.entries(manifest[kind]!);
  expect(versions.length).toBeGreaterThan(0);
  expect(versions.filter(([, version]) => !pattern.test(version))).toEqual([]);
});

test.each([".", "docs/site"])(
  "every install script in %s is denied, so npm does not warn",
  (dir) => {
    const { allowScripts } = JSON.parse(readFileSync(`${dir}/package.json`, "utf8")) as {
      allowScripts: unknown;
    };
    const { packages } = JSON.parse(readFileSync(`${dir}/package-lock.json`, "utf8")) as {
      packages: Record<string, { hasInstallScript?: boolean }>;
    };
    const denied = Object.entries(packages)
      .filter(([, { hasInstallScript }]) => hasInstallScript)
      .map(([location]) => [location.split("node_modules/").at(-1), false]);
    expect(allowScripts).toEqual(Object.fromEntries(denied));
  },
);

const getPart = (file: string): string => file.split(/[/.]/)[0]!;

/** Maps each file or folder directly in `root` to the others that it imports, types included. */
function readImports(root: string): Map<string, Set<string>> {
  const imports = new Map<string, Set<string>>();
  for (const file of readdirSync(root, { recursive: true, encoding: "utf8" })) {
    if (!file.endsWith(".ts")) continue;
    const parts = imports.get(getPart(file)) ?? new Set();
    imports.set(getPart(file), parts);
    const source = readFileSync(path.join(root, file), "utf8");
    for (const [, specifier] of source.matchAll(/(?:from |import\()"(\.[^"]+)"/g)) {
      const part = getPart(path.join(path.dirname(file), specifier!));
      if (part !== "" && part !== getPart(file)) parts.add(part);
    }
  }
  return imports;
}

test.each(["cluster", "kvserver"])(
  "the folders of %s import each other in one direction",
  (root) => {
    const imports = readImports(root);
    const visit = (part: string, chain: string[]): void => {
      expect(chain, `import cycle: ${[...chain, part].join(" -> ")}`).not.toContain(part);
      for (const next of imports.get(part) ?? []) visit(next, [...chain, part]);
    };
    expect(imports.size).toBeGreaterThan(5);
    for (const part of imports.keys()) visit(part, []);
  },
);
