/** Process warnings, which report what the application has no listener or log for. */

import { inspect } from "node:util";
import { ellipsize } from "./errorLine.js";
import { getErrorMessage, isError } from "./errors.js";
import { escapeControls } from "./escape.js";

/** A wait without a deadline is reported once it has been failing for this long. An election or a restart is shorter. */
export const maxSilentOutageMs = 30_000;

const maxMessageLength = 500;
const maxFramesLength = 1_500;
/** Maximum number of errors in a summary, counting the thrown error and its causes. */
const maxDescribedErrors = 4;

/** Node.js prints the message and the `detail` of a warning, but neither its stack nor its cause. */
export function warnWithCause(error: Error): void {
  // The cause may quote a client's input.
  process.emitWarning(
    Object.assign(error, { detail: escapeControls(summarize(error.cause), "\n") }),
  );
}

/**
 * Describes a thrown value with its stack and causes, in about 8,000 characters at most. Other properties of an error are
 * left out, because those of HTTP and database clients often contain credentials.
 */
export function summarize(thrown: unknown): string {
  const errors = new Set([thrown]);
  try {
    for (const error of errors) {
      if (!isError(error) || errors.size >= maxDescribedErrors) continue;
      const { cause, errors: members } = error as AggregateError;
      for (const each of [cause, members].flat()) if (each !== undefined) errors.add(each);
    }
    return [...errors].slice(0, maxDescribedErrors).map(describeError).join("\nCaused by: ");
  } catch {
    return ellipsize(getErrorMessage(thrown), maxMessageLength); // A getter has thrown.
  }
}

/** Shortens the message separately, so that a long one does not displace the file and line. */
function describeError(error: unknown): string {
  if (!isError(error))
    return ellipsize(typeof error === "string" ? error : inspect(error), maxMessageLength);
  const frames = String(error.stack).match(/\n +at .*/g) ?? [];
  const heading = `${error.name}: ${getErrorMessage(error)}`;
  return ellipsize(heading, maxMessageLength) + ellipsize(frames.join(""), maxFramesLength);
}
