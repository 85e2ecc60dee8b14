/** An application that passes no `log` learns of lasting problems through process warnings. See `FindingLog`. */

import { loadFindingIds } from "../lib/findings.js";
import { silentLogger, type Logger } from "../lib/logger.js";

const logOnlyFindings: ReadonlySet<unknown> = new Set(loadFindingIds);

/** For the node's thread: passes on only the lines that become warnings. */
export function selectWarnings(log: Logger): Logger {
  const warn: Logger["warn"] = (fields, message) => {
    if ("finding" in fields && !logOnlyFindings.has(fields.finding)) log.warn(fields, message);
  };
  return { ...silentLogger, warn, error: warn };
}

/** For the application's thread, whose listeners a warning from the worker would not reach. */
export const warningLogger: Logger = {
  ...silentLogger,
  warn: ({ finding }: { finding?: string }, message) =>
    process.emitWarning(message, { code: `mprpc-raft/${finding}` }),
};
