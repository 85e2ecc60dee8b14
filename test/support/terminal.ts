import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { runCommand, type Command, type Terminal } from "../../cli/commandLine.js";

/** Output and exit code of a command. */
export interface CommandResult {
  readonly code: number;
  readonly out: string;
  readonly err: string;
}

/** A terminal that captures a command's output. */
export class TestTerminal implements Terminal {
  env: Readonly<Record<string, string | undefined>> = {};
  stdin: AsyncIterable<Uint8Array> = Readable.from([]);
  /** Scripted responses to prompts. */
  answers: string[] = [];
  /** Scripted responses to password prompts. */
  secrets: string[] = [];
  stdoutIsTty = false;
  stderrIsTty = false;
  signal: AbortSignal = new AbortController().signal;
  out = "";
  err = "";

  constructor(provided: Partial<TestTerminal> = {}) {
    Object.assign(this, provided);
  }

  async writeOut(output: string | Uint8Array): Promise<void> {
    this.out += Buffer.from(output).toString();
  }

  writeErr(text: string): void {
    this.err += text;
  }

  async prompt(prompt: string): Promise<string | null> {
    const answer = this.answers.shift() ?? null;
    if (answer !== null) this.writeErr(`${prompt}${answer}\n`);
    return answer;
  }

  async promptSecret(): Promise<string | null> {
    return this.secrets.shift() ?? null;
  }

  interrupted(): AbortSignal {
    return this.signal;
  }
}

export async function runInTerminal(
  command: Command,
  args: readonly string[],
  provided: Partial<TestTerminal> = {},
): Promise<CommandResult> {
  const terminal = new TestTerminal(provided);
  const code = await runCommand(command, args, terminal);
  return { code, out: terminal.out, err: terminal.err };
}

/** Returns the output of a command that must succeed without writing to stderr. */
export async function outputOf(result: Promise<CommandResult>): Promise<string> {
  const { code, out, err } = await result;
  assert.deepEqual({ code, err }, { code: 0, err: "" });
  return out;
}
