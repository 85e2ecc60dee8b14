import { fileURLToPath } from "node:url";
import { describe, expect, test } from "vitest";
import { eventually } from "../../support/eventually.js";
import { Subprocess } from "../../support/subprocess.js";
import { tempDir } from "../../support/tempDir.js";

const program = fileURLToPath(new URL("troubles.mjs", import.meta.url));

function run(scenario: string): Subprocess {
  const command = [process.execPath, "--no-warnings", program, scenario, tempDir()];
  return new Subprocess(["-c", 'ulimit -n 1024; exec "$@"', "sh", ...command], {}, "sh");
}

describe.runIf(process.platform === "linux")("in a process with problems", () => {
  test.each([
    ["writes and a takeover wait for descriptors, and closing does not", "descriptors"],
    ["a retry creates no file in a directory that was replaced meanwhile", "replacedDirectory"],
    ["a node outlives its working directory", "workingDirectory"],
    ["a logger may throw or reject", "logger"],
  ])("%s", async (_, scenario) => {
    expect(await run(scenario).result()).toEqual({ code: 0, out: "", err: "" });
  });

  test("a server's log drops and counts the lines that nobody reads", async () => {
    const server = run("stdout");
    server.child.stdout!.pause();
    await eventually("the last line", async () => server.err.includes("logged"));
    server.child.stdout!.resume();
    const lines = (await server.result()).out.trim().split("\n");
    expect(lines.pop()).toContain(`dropped ${5_000 - lines.length} log lines`);
  });
});
