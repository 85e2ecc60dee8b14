/** A server's log, which goes to stdout and never waits for its reader. */

import pino from "pino";
import { MiB } from "../../lib/bytes.js";
import type { Logger } from "../../lib/logger.js";

/** Characters that may wait for a slow reader. Further lines are counted and dropped. */
const maxQueuedLength = 1 * MiB;

let droppedLines = 0;

export function createNodeLogger(level: string): Logger {
  const { isTTY, _handle: handle } = process.stdout as {
    isTTY: boolean;
    _handle?: { setBlocking?(isBlocking: boolean): void };
  };
  // Node.js blocks on a terminal, which stops reading after Ctrl-S or when its SSH connection stalls.
  if (isTTY) handle?.setBlocking?.(false);
  return pino({ level, base: null }, { write: writeLine });
}

/** While the reader keeps up, Node.js writes at once, so no line is lost when the process is killed. */
function writeLine(line: string): void {
  if (process.stdout.writableLength < maxQueuedLength) process.stdout.write(line);
  else if (droppedLines++ === 0) process.stdout.once("drain", reportDroppedLines);
}

function reportDroppedLines(): void {
  const text = `dropped ${droppedLines} log lines while stdout was not being read`;
  droppedLines = 0;
  createNodeLogger("warn").warn({}, text);
}
