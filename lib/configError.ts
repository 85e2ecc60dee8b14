/**
 * An invalid config file or setting. The message starts with the location (`nodes.conf:7: ...`) and
 * explains how to fix the error.
 */
export class ConfigError extends Error {
  override readonly name = "ConfigError";
  readonly code = "ERR_CONFIG";
  /** The name of a file, of an environment variable or of a flag. */
  readonly source: string;
  /** Counted from 1; 0 when the mistake is not in one line. */
  readonly line: number;

  constructor(source: string, line: number, problem: string, options?: ErrorOptions) {
    super(line > 0 ? `${source}:${line}: ${problem}` : `${source}: ${problem}`, options);
    this.source = source;
    this.line = line;
  }
}
