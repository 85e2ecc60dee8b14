/**
 * One step of a script, modeled on Go's data-driven tests: `#` comments, a command, a line of dashes, and the expected
 * output up to a blank line.
 */
export interface Step {
  /** The comments and blank lines before the command, verbatim. */
  readonly preamble: readonly string[];
  readonly command: string;
  readonly line: number;
}

const dashes = "----";

export function parseScript(text: string): { readonly steps: Step[]; readonly tail: string[] } {
  const steps: Step[] = [];
  let preamble: string[] = [];
  const lines = text.trimEnd().split("\n");
  for (let at = 0; at < lines.length; at++) {
    const line = lines[at]!;
    if (line === "" || line.startsWith("#")) {
      preamble.push(line);
      continue;
    }
    steps.push({ preamble, command: line, line: at + 1 });
    preamble = [];
    if (lines[at + 1] !== dashes) continue;
    at++;
    while (at + 1 < lines.length && lines[at + 1] !== "") at++;
  }
  return { steps, tail: preamble };
}

/** Runs each command and returns the script with the actual output. */
export function replay(text: string, run: (command: string) => readonly string[]): string {
  const { steps, tail } = parseScript(text);
  const out: string[] = [];
  for (const { preamble, command, line } of steps) {
    out.push(...preamble, command, dashes);
    try {
      const printed = run(command);
      out.push(...(printed.length === 0 ? ["(nothing)"] : printed));
    } catch (error) {
      throw new Error(`line ${line}, "${command}": ${(error as Error).message}`, { cause: error });
    }
  }
  return [...out, ...tail].join("\n") + "\n";
}
