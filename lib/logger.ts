/** The subset of pino's logger interface that this project uses. */
export interface Logger {
  /** Logs detail for troubleshooting. In all methods, `fields` is structured context for `message`. */
  debug(fields: object, message: string): void;
  /** Logs a normal event, such as an election or a membership change. */
  info(fields: object, message: string): void;
  /** Logs a problem that the node survives, but that may need an operator's attention. */
  warn(fields: object, message: string): void;
  /** Logs a failure, such as one that stops the node. */
  error(fields: object, message: string): void;
}

function nothing(): void {}

export const silentLogger: Logger = {
  debug: nothing,
  info: nothing,
  warn: nothing,
  error: nothing,
};
