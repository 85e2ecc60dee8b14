import { symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { describe, expect, test } from "vitest";
import { command as backup } from "../../cli/backup.js";
import { command as data } from "../../cli/data.js";
import { run } from "../cluster/backup/support.js";
import { tempDir } from "../support/tempDir.js";
import { runInTerminal } from "../support/terminal.js";

describe("mprpc-raft data argument parsing", () => {
  test.each([
    "",
    "frob d",
    "toString d",
    "list",
    "list a b",
    "export d",
    "export d f --json",
    "list d --force",
    "dump d --from x",
    "dump d --state --to 3",
    "import f",
    "import f -f n -i -1",
    "import f -f n -i x",
    "list d --bogus",
  ])("rejects %j", async (line) => {
    const argv = line === "" ? [] : line.split(" ");
    const { code, out, err } = await run(null, argv);
    expect({ code, out }).toEqual({ code: 2, out: "" });
    expect(err).toMatch(/^mprpc-raft: .+ \(see --help\)\n$/);
  });
});

test.each([
  ["backup", (args: string[]) => runInTerminal(backup, args)],
  ["data export", (args: string[]) => runInTerminal(data, ["export", tempDir(), ...args])],
])("%s writes only to a regular file", async (_name, writeTo) => {
  const directory = tempDir();
  const [link, dangling] = [path.join(directory, "link"), path.join(directory, "dangling")];
  writeFileSync(path.join(directory, "file"), "");
  symlinkSync("file", link);
  symlinkSync("missing", dangling);
  for (const target of ["-", directory, link, dangling]) {
    for (const flags of [[], ["--force"]]) {
      const { code, out, err } = await writeTo([target, ...flags]);
      expect(err).toContain("name a regular file");
      expect({ code, out }).toEqual({ code: 2, out: "" });
    }
  }
});
