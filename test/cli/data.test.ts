import { describe, expect, test } from "vitest";
import { run } from "../cluster/backup/support.js";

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
