/** What all commands of `mprpc` share: flags, help, errors, exit codes, and the terminal. */
import { createInterface } from "node:readline";
import { Writable } from "node:stream";
import { parseArgs, type ParseArgsConfig } from "node:util";
import { emptyBuffer } from "./bytes.js";
import { messageOf } from "./errors.js";
import { escapeControls } from "./escape.js";

/** The numbers follow sysexits.h where possible. `mprpc call` adds one for each RPC status. */
export const exitCodes = {
  done: 0,
  /** The message says why. A write that failed with this code did not happen. */
  failed: 1,
  /** The command line makes no sense. */
  usage: 2,
  /** A write failed, and may have happened. */
  mayHaveHappened: 3,
  /** The data is damaged or incomplete: starting again does not help. */
  damaged: 65,
  /** An error in the program; starting again may help. */
  broken: 70,
  /** There is no space left on the disk. */
  diskFull: 73,
  /** A read, write or sync failed. */
  diskFailed: 74,
  /** A lock was lost before the command had ended. */
  lost: 75,
  /** The node was removed from the cluster: starting again does not help. */
  removed: 78,
  /** The data directory is in use, belongs to another node, or can't be accessed. */
  directory: 77,
  /** Ctrl-C; the code that a shell gives to SIGINT. */
  interrupted: 130,
} as const;

/** The signals that ask a process to stop: Ctrl-C, `kill`, and a closed terminal. */
export const stopSignals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** The command line makes no sense. The message says what to change. */
export class UsageError extends Error {
  override readonly name = "UsageError";
  readonly code = "ERR_USAGE";
}

/** What a command takes from its process. Tests give their own. */
export interface Terminal {
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly stdin: AsyncIterable<Uint8Array>;
  readonly stdoutIsTty: boolean;
  readonly stderrIsTty: boolean;
  /** Resolves when the output has been taken, so that a slow reader slows the command down. */
  writeOut(output: string | Uint8Array): Promise<void>;
  writeErr(text: string): void;
  /** The line that the user types. Null when standard input is no terminal. */
  ask(prompt: string): Promise<string | null>;
  /** As `ask`, but the terminal does not show what is typed. */
  askSecret(prompt: string): Promise<string | null>;
  /**
   * Aborted by Ctrl-C, and when the reader of the output has gone, as in `mprpc ... | head -1`. A
   * command that asks for this signal must then end itself. Any other command is ended at once.
   */
  interrupted(): AbortSignal;
}

type Flags = NonNullable<ParseArgsConfig["options"]>;
type Config<T extends Flags> = { readonly options: T; readonly allowPositionals: true };
/** What `parseArgs` makes of the flags of a command. */
export type Values<T extends Flags> = ReturnType<typeof parseArgs<Config<T>>>["values"];

export interface Command<T extends Flags = Flags> {
  /** Printed by `--help`. */
  readonly help: string;
  /** As `parseArgs` takes them. `--help` need not be among them. */
  readonly flags: T;
  /** By name, for the completion of shells. */
  readonly subcommands?: Readonly<Record<string, unknown>>;
  /** A server keeps running when the reader of its output has gone. */
  readonly isServer?: boolean;
  /** Resolves to the exit code. */
  run(values: Values<T>, operands: readonly string[], terminal: Terminal): Promise<number>;
  /** The exit code for an error that `run` threw; by default `exitCodes.failed`. */
  exitCodeOf?(error: unknown): number;
}

/** Runs a command, and returns its exit code. Never rejects. */
export async function runCommand<T extends Flags>(
  command: Command<T>,
  args: readonly string[],
  terminal: Terminal,
): Promise<number> {
  try {
    const options = { ...command.flags, help: { type: "boolean", short: "h" } } as const;
    const { values, positionals } = parse(args, options);
    const { help, ...others } = values as Values<T> & { readonly help?: boolean };
    if (help !== true) return await command.run(others as Values<T>, positionals, terminal);
    await terminal.writeOut(command.help);
    return exitCodes.done;
  } catch (error) {
    if (error instanceof UsageError) {
      complain(terminal, `${error.message} (see --help)`);
      return exitCodes.usage;
    }
    complain(terminal, messageOf(error));
    return command.exitCodeOf?.(error) ?? exitCodes.failed;
  }
}

/** Marks a negative number, which `parseArgs` would take for a flag. No argument can hold this byte. */
const mark = "\0";

function parse<T extends Flags>(args: readonly string[], options: T) {
  const isNegative = (arg: string, at: number): boolean =>
    /^-[0-9.]/.test(arg) && args[at - 1]?.startsWith("-") !== true;
  const marked = args.map((arg, at) => (isNegative(arg, at) ? mark + arg : arg));
  try {
    const { values, positionals } = parseArgs({ args: marked, options, allowPositionals: true });
    return { values, positionals: positionals.map((operand) => operand.replace(mark, "")) };
  } catch (error) {
    throw new UsageError(messageOf(error), { cause: error });
  }
}

/** Writes one line for people to stderr, whatever `message` contains. */
export function complain(terminal: Pick<Terminal, "writeErr">, message: string): void {
  terminal.writeErr(`mprpc: ${escapeControls(message.replaceAll(/\s*\n\s*/g, " "))}\n`);
}

/** Runs a command as this process, and ends the process. */
export async function runProcess(command: Command, args: readonly string[]): Promise<never> {
  const terminal = new ProcessTerminal(command.isServer === true);
  const code = await runCommand(command, args, terminal);
  await terminal.writeOut("");
  process.exit(code);
}

class ProcessTerminal implements Terminal {
  readonly env = process.env;
  readonly stdoutIsTty = process.stdout.isTTY;
  readonly stderrIsTty = process.stderr.isTTY;
  #hasReader = true;
  #interruption: AbortController | null = null;

  constructor(isServer: boolean) {
    const readerGone = (): void => {
      if (isServer) return;
      this.#hasReader = false;
      if (this.#interruption === null) process.exit(exitCodes.failed);
      this.#interruption.abort();
    };
    process.stdout.on("error", readerGone);
    process.stderr.on("error", readerGone);
  }

  get stdin(): AsyncIterable<Uint8Array> {
    return process.stdin;
  }

  writeOut(output: string | Uint8Array): Promise<void> {
    return new Promise((resolve) => {
      process.stdout.write(output, () => resolve());
    });
  }

  writeErr(text: string): void {
    if (this.#hasReader) process.stderr.write(text);
  }

  ask(prompt: string): Promise<string | null> {
    return this.#ask(prompt, false);
  }

  askSecret(prompt: string): Promise<string | null> {
    return this.#ask(prompt, true);
  }

  async #ask(prompt: string, isSecret: boolean): Promise<string | null> {
    const input = process.stdin;
    if (!input.isTTY) return null;
    // With `terminal`, readline shows what is typed, and a secret must be shown to nobody.
    const nobody = new Writable({ write: (_chunk, _encoding, done) => done() });
    const output = isSecret ? nobody : process.stderr;
    const lines = createInterface({ input, output, terminal: true });
    // Before this line, the terminal itself would show what is typed.
    if (isSecret) this.writeErr(prompt);
    lines.once("SIGINT", () => process.exit(exitCodes.interrupted));
    const answer = await new Promise<string>((resolve) => {
      lines.question(prompt, resolve);
      lines.once("close", () => resolve(""));
    });
    lines.close();
    if (isSecret) this.writeErr("\n");
    return answer;
  }

  interrupted(): AbortSignal {
    if (this.#interruption === null) {
      const interruption = new AbortController();
      for (const signal of stopSignals) process.once(signal, () => interruption.abort());
      this.#interruption = interruption;
    }
    return this.#interruption.signal;
  }
}

/**
 * Asks before something that is hard to undo. `--yes` answers in advance.
 * @throws UsageError when nobody can be asked.
 */
export async function confirm(
  terminal: Terminal,
  question: string,
  { yes = false }: { readonly yes?: boolean | undefined },
): Promise<boolean> {
  if (yes) return true;
  const answer = await terminal.ask(`${question} [y/N] `);
  if (answer === null) throw new UsageError("give --yes, because nobody can be asked here");
  return /^y(es)?$/i.test(answer.trim());
}

/** @throws UsageError unless there is one operand for each of `names`. */
export function checkOperands(
  command: string,
  names: readonly string[],
  operands: readonly string[],
): void {
  if (operands.length === names.length) return;
  const wanted = names.length === 0 ? "no operands" : names.join(" ");
  throw new UsageError(`${command} takes ${wanted}, not ${operands.length} operands`);
}

/** @throws UsageError that names `flag`. */
export function parseInteger(flag: string, text: string, min: number, max: number): number {
  const value = /^[0-9]{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (value >= min && value <= max) return value;
  throw new UsageError(`${flag} takes a number from ${min} to ${max}, not ${JSON.stringify(text)}`);
}

/** All of standard input. */
export async function readInput({ stdin }: Terminal, maxBytes: number): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of stdin) {
    bytes += chunk.length;
    if (bytes > maxBytes) throw new Error(`standard input is longer than ${maxBytes} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** The lines of standard input, each as soon as it is there. */
export async function* inputLines(
  { stdin }: Terminal,
  maxLineBytes: number,
): AsyncGenerator<string, void, undefined> {
  let rest: Buffer = emptyBuffer;
  for await (const chunk of stdin) {
    rest = Buffer.concat([rest, chunk]);
    for (let end = rest.indexOf(0x0a); end >= 0; end = rest.indexOf(0x0a)) {
      yield rest.toString("utf8", 0, end);
      rest = rest.subarray(end + 1);
    }
    if (rest.length > maxLineBytes) throw new Error(`a line is longer than ${maxLineBytes} bytes`);
  }
  if (rest.length > 0) yield rest.toString();
}
