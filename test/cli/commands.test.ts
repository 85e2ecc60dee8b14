import { describe, expect, it } from "vitest";
import { createOptions } from "../../cli/commandLine.js";
import { commands } from "../../cli/commands.js";
import { outputOf, runInTerminal } from "../support/terminal.js";

/** Checks the conventions that all commands share. */
describe.each(Object.entries(commands))("mprpc-raft %s", async (name, [load]) => {
  const { command } = await load();
  const subcommands = Object.entries(command.subcommands ?? {});

  it("documents every flag within the line width", async () => {
    let out = await outputOf(runInTerminal(command, ["--help"]));
    for (const [each] of subcommands)
      out += await outputOf(runInTerminal(command, [each, "--help"]));
    expect(out).toMatch(new RegExp(`^Usage: npx mprpc-raft ${name} `));
    for (const flag of Object.keys(command.flags ?? {})) expect(out).toContain(flag);
    expect(Math.max(...out.split("\n").map((line) => line.length))).toBeLessThanOrEqual(80);
  });

  it.each(subcommands)("declares the flags that %s lists", (_name, { flags = [] }) => {
    const declared = createOptions(command.flags).map((option) => option.attributeName());
    expect(declared).toEqual(expect.arrayContaining([...flags]));
  });

  it("rejects an unknown flag with a one-line error", async () => {
    const { code, out, err } = await runInTerminal(command, ["--bogus"]);
    expect({ code, out }).toEqual({ code: 2, out: "" });
    expect(err).toMatch(/^mprpc-raft: .*--bogus.* \(see --help\)\n$/);
  });
});
