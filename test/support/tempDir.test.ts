import { once } from "node:events";
import { existsSync } from "node:fs";
import { expect, test } from "vitest";
import { Subprocess } from "./subprocess.js";
import { tempDir } from "./tempDir.js";

test("a temporary directory is deleted although a process is still writing to it", async () => {
  let cleanUp!: () => unknown;
  const dir = tempDir((cleanup) => (cleanUp = cleanup));
  const script = `
    for (let i = 0; i < 1000; i++) {
      if (i === 200) fs.writeSync(1, "writing");
      fs.writeFileSync(String(i), "");
    }`;
  const writer = new Subprocess(["-e", script], { cwd: dir });
  await once(writer.child.stdout!, "data");
  await cleanUp();
  expect(existsSync(dir)).toBe(false);
});
