import { readFileSync } from "node:fs";
import { expect, test } from "vitest";

test("CONTRIBUTING.md lists exactly the dependencies of the package", () => {
  const { dependencies, peerDependencies } = JSON.parse(
    readFileSync("package.json", "utf8"),
  ) as Record<string, object>;
  const [, section] = readFileSync("CONTRIBUTING.md", "utf8").split(
    /\n## (?:Development d|D)ependencies\n/,
  );
  const listed = [...section!.matchAll(/^\| ([@a-z].*?) +\|/gm)].flatMap(([, names]) =>
    names!.split(", "),
  );
  expect(listed.sort()).toEqual(Object.keys({ ...dependencies, ...peerDependencies }).sort());
});
