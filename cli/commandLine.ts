/** Infrastructure shared by all `mprpc` commands: flags, help, errors, exit codes and terminal I/O. */
import { createInterface } from "node:readline";
import { Writable } from "node:stream";
import { parseArgs, type ParseArgsConfig } from "node:util";
import { emptyBuffer } from "../lib/bytes.js";
import { getErrorMessage } from "../lib/errors.js";
import { escapeControls } from "../lib/escape.js";

/** Exit codes, following sysexits.h where possible. `mprpc call` adds one for each RPC status. */
export const exitCodes = {
  done: 0,
  /** General failure. A write that exits with this code was not applied. */
  failed: 1,
  /** Invalid command line. */
  usage: 2,
  /** A write failed with an unknown outcome: it may have been applied. */
  outcomeUnknown: 3,
  /** The data is corrupt or incomplete; restarting will not help. */
  corrupt: 65,
  /** Internal error; restarting may help. */
  internalError: 70,
  /** There is no space left on the disk. */
  diskFull: 73,
  /** A read, write or sync failed. */
  diskFailed: 74,
  /** A lock was lost before the command completed. */
  lockLost: 75,
  /** The node was removed from the cluster; restarting will not help. */
  removed: 78,
  /** The data directory is in use, belongs to another node, or can't be accessed. */
  directory: 77,
  /** Interrupted by Ctrl-C; the conventional shell exit code for SIGINT. */
  interrupted: 130,
} as const;

/** Signals that request a shutdown: Ctrl-C, `kill`, and terminal hangup. */
export const stopSignals = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** Invalid command line. The message explains how to fix it. */
export class UsageError extends Error {
  override readonly name = "UsageError";
  readonly code = "ERR_USAGE";
}

/** A command's environment and standard streams. Tests inject a fake. */
export interface Terminal {
  readonly env: Readonly<Record<string, string | undefined>>;
  readonly stdin: AsyncIterable<Uint8Array>;
  readonly stdoutIsTty: boolean;
  readonly stderrIsTty: boolean;
  /** Resolves once the output is flushed, so a slow reader applies backpressure. */
  writeOut(output: string | Uint8Array): Promise<void>;
  writeErr(text: string): void;
  /** Reads a line from the user. Returns null if stdin is not a TTY. */
  prompt(prompt: string): Promise<string | null>;
  /** Like `prompt`, but does not echo the input. */
  promptSecret(prompt: string): Promise<string | null>;
  /**
   * Returns a signal that is aborted on Ctrl-C or a broken pipe, as in `mprpc ... | head -1`. Calling this disables the
   * default termination, so the command must exit by itself.
   */
  interrupted(): AbortSignal;
}

type Flags = NonNullable<ParseArgsConfig["options"]>;
type Config<T extends Flags> = { readonly options: T; readonly allowPositionals: true };
/** A command's flag values, as returned by `parseArgs`. */
export type Values<T extends Flags> = ReturnType<typeof parseArgs<Config<T>>>["values"];

export interface Command<T extends Flags = Flags> {
  /** Printed by `--help`. */
  readonly help: string;
  /** In `parseArgs` format. `--help` is added automatically. */
  readonly flags: T;
  /** Keyed by name; used for shell completion. */
  readonly subcommands?: Readonly<Record<string, unknown>>;
  /** Servers keep running after a broken pipe on stdout or stderr. */
  readonly isServer?: boolean;
  /** Resolves to the exit code. */
  run(values: Values<T>, operands: readonly string[], terminal: Terminal): Promise<number>;
  /** Maps an error thrown by `run` to an exit code. Default: `exitCodes.failed`. */
  getExitCode?(error: unknown): number;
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
      printError(terminal, `${error.message} (see --help)`);
      return exitCodes.usage;
    }
    printError(terminal, getErrorMessage(error));
    return command.getExitCode?.(error) ?? exitCodes.failed;
  }
}

/** Escapes negative numbers, which `parseArgs` would treat as flags. Arguments cannot contain NUL. */
const mark = "\0";

function parse<T extends Flags>(args: readonly string[], options: T) {
  const isNegative = (arg: string, at: number): boolean =>
    /^-[0-9.]/.test(arg) && args[at - 1]?.startsWith("-") !== true;
  const marked = args.map((arg, at) => (isNegative(arg, at) ? mark + arg : arg));
  try {
    const { values, positionals } = parseArgs({ args: marked, options, allowPositionals: true });
    return { values, positionals: positionals.map((operand) => operand.replace(mark, "")) };
  } catch (error) {
    throw new UsageError(getErrorMessage(error), { cause: error });
  }
}

/** Writes `message` to stderr as a single line, with control characters escaped. */
export function printError(terminal: Pick<Terminal, "writeErr">, message: string): void {
  terminal.writeErr(`mprpc: ${escapeControls(message.replaceAll(/\s*\n\s*/g, " "))}\n`);
}

/** Runs a command on the process's standard streams, then exits. */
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
    const onBrokenPipe = (): void => {
      if (isServer) return;
      this.#hasReader = false;
      if (this.#interruption === null) process.exit(exitCodes.failed);
      this.#interruption.abort();
    };
    process.stdout.on("error", onBrokenPipe);
    process.stderr.on("error", onBrokenPipe);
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

  prompt(prompt: string): Promise<string | null> {
    return this.#prompt(prompt, false);
  }

  promptSecret(prompt: string): Promise<string | null> {
    return this.#prompt(prompt, true);
  }

  async #prompt(prompt: string, isSecret: boolean): Promise<string | null> {
    const input = process.stdin;
    if (!input.isTTY) return null;
    // In `terminal` mode readline echoes input to `output`, so discard it for secrets.
    const discard = new Writable({ write: (_chunk, _encoding, done) => done() });
    const output = isSecret ? discard : process.stderr;
    const lines = createInterface({ input, output, terminal: true });
    // Print the prompt only after readline has disabled TTY echo.
    if (isSecret) this.writeErr(prompt);
    lines.once("SIGINT", () => process.exit(exitCodes.interrupted));
    const response = await new Promise<string>((resolve) => {
      lines.question(prompt, resolve);
      lines.once("close", () => resolve(""));
    });
    lines.close();
    if (isSecret) this.writeErr("\n");
    return response;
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
 * Asks the user to confirm a destructive action. `--yes` skips the prompt.
 * @throws UsageError if stdin is not a TTY.
 */
export async function confirm(
  terminal: Terminal,
  question: string,
  { yes = false }: { readonly yes?: boolean | undefined },
): Promise<boolean> {
  if (yes) return true;
  const response = await terminal.prompt(`${question} [y/N] `);
  if (response === null)
    throw new UsageError(
      "cannot prompt for confirmation because stdin is not a terminal; pass --yes",
    );
  return /^y(es)?$/i.test(response.trim());
}

/** @throws UsageError unless the operands match `names`. Brackets mark an optional name, and "..." a repeated one. */
export function checkOperands(
  command: string,
  names: readonly string[],
  operands: readonly string[],
): void {
  const min = names.filter((name) => !name.startsWith("[")).length;
  const max = names.at(-1)?.includes("...") === true ? Infinity : names.length;
  if (operands.length >= min && operands.length <= max) return;
  const wanted = names.length === 0 ? "no operands" : names.join(" ");
  throw new UsageError(`${command} expects ${wanted}, but got ${operands.length} operands`);
}

/** @throws UsageError naming `flag` unless `text` is an integer from `min` to `max`. */
export function parseInteger(flag: string, text: string, min: number, max: number): number {
  const value = /^[0-9]{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (value >= min && value <= max) return value;
  throw new UsageError(
    `${flag} must be an integer from ${min} to ${max}, not ${JSON.stringify(text)}`,
  );
}

/** Reads stdin until EOF. */
export async function readInput({ stdin }: Terminal, maxBytes: number): Promise<Buffer> {
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of stdin) {
    bytes += chunk.length;
    if (bytes > maxBytes) throw new Error(`standard input exceeds ${maxBytes} bytes`);
    chunks.push(chunk);
  }
  return Buffer.concat(chunks);
}

/** Yields the lines of stdin as they arrive. */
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
    if (rest.length > maxLineBytes) throw new Error(`input line exceeds ${maxLineBytes} bytes`);
  }
  if (rest.length > 0) yield rest.toString();
}
