import { existsSync, readFileSync } from "node:fs";

/** Returns the URL of a file in this package, whose root is one directory above lib/ and two above dist/lib/. */
export function resolvePackageFile(file: string): URL {
  const isSource = existsSync(new URL("../tsconfig.build.json", import.meta.url));
  return new URL(`${isSource ? "../" : "../../"}${file}`, import.meta.url);
}

export function packageVersion(): string {
  try {
    const text = readFileSync(resolvePackageFile("package.json"), "utf8");
    return (JSON.parse(text) as { version: string }).version;
  } catch {
    return "unknown";
  }
}
