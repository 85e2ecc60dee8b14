// Exits with 1 if a source is newer than the build, whose last step is build.mjs.
import { readdirSync, statSync } from "node:fs";
import path from "node:path";

// `npm start` writes to data/.
const others = new Set(["node_modules", "dist", "build", ".git", "test", "docs", "data"]);
const builtMs = statSync("dist/ui/licenses.txt", { throwIfNoEntry: false })?.mtimeMs ?? 0;

function hasNews(folder) {
  return readdirSync(folder, { withFileTypes: true })
    .filter(({ name }) => !others.has(name))
    .some((entry) => {
      const file = path.join(folder, entry.name);
      if (entry.isDirectory()) return hasNews(file);
      return entry.isFile() && statSync(file).mtimeMs > builtMs;
    });
}

if (hasNews(".")) process.exitCode = 1;
