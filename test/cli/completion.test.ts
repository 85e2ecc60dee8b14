import { expect, test } from "vitest";
import { commands } from "../../cli/commands.js";
import { createCompletion } from "../../cli/completion.js";
import { execute } from "../support/subprocess.js";
import { outputOf, runInTerminal } from "../support/terminal.js";
import { hasTool } from "../support/tools.js";

const scriptFor = (shell: string) => outputOf(runInTerminal(createCompletion(commands), [shell]));

test.each([
  ["mprpc-raft doct", "doctor"],
  ["mprpc-raft backup --st", "--stale"],
  ["mprpc-raft member rem", "remove"],
  ["mprpc-raft member remove 1 --fo", "--force"],
  ["mprpc-raft backup fil", ""],
])("bash completes %s", async (line, completed) => {
  const words = line.split(" ");
  const script = await scriptFor("bash");
  const call = `COMP_WORDS=(${line}); COMP_CWORD=${words.length - 1}; _mprpc_raft; echo "\${COMPREPLY[@]}"`;
  const { stdout } = await execute("bash", ["-c", `${script}\n${call}`]);
  expect(stdout).toBe(`${completed}\n`);
});

test.runIf(hasTool("fish"))("fish completes a command and its options", async () => {
  const script = await scriptFor("fish");
  const complete = (line: string): Promise<{ stdout: string }> =>
    execute("fish", ["--no-config", "-c", `${script}\ncomplete -C "${line}"`]);
  expect((await complete("mprpc-raft doct")).stdout).toMatch(/^doctor\t/);
  expect((await complete("mprpc-raft backup --st")).stdout).toMatch(/^--stale/);
});

test.runIf(hasTool("zsh"))("zsh completes the options of a command", async () => {
  const script = await scriptFor("zsh");
  // Stubs `compadd`, which only works during interactive completion.
  const typed = `compadd() { print -- "\${(P)2}" }; words=(mprpc-raft backup --st); CURRENT=3; PREFIX=--st`;
  const lines = ["autoload -U compinit; compinit -D", script, typed, "_mprpc_raft"];
  const { stdout } = await execute("zsh", ["-f", "-c", lines.join("\n")]);
  expect(stdout).toContain("--stale");
});
