/** Builds the `queue` commands that the admin UI and `doctor` suggest. The browser also runs this module. */

import { getNamespaceFlag, type CliCommand } from "../../../lib/shellCommand.js";
import { parseKey } from "./keyText.js";
import type { JobName } from "./storeApiTypes.js";

export function getFailingJobsCommand(queue: JobName): CliCommand {
  return getQueueCommand("jobs", queue, { flags: ["--all", "--failing"] });
}

/** The queue and the ID are those of a `JobOverview`. */
export function getQueueCommand(
  action: string,
  { namespace, name }: JobName,
  { id, flags = [] }: { readonly id?: string; readonly flags?: readonly string[] } = {},
): CliCommand {
  return {
    words: ["queue", action],
    flags: [...flags, ...getNamespaceFlag(parseKey(namespace))],
    operands: (id === undefined ? [name] : [name, id]).map((text) => parseKey(text)),
  };
}
