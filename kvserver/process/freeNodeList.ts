import { writeFileSync } from "node:fs";
import { ConfigError } from "../../lib/configError.js";
import { errnoOf, messageOf } from "../../lib/errors.js";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import { freePorts } from "../../lib/freePorts.js";

/**
 * Writes a list of `count` nodes on this machine to `file`, on ports that are free now.
 * @throws ConfigError when the file exists or can't be written.
 */
export async function writeConfigWithFreePorts(file: string, count: number): Promise<void> {
  const ports = await freePorts(count);
  const list = formatConfigFile(ports.map((port) => ({ host: "127.0.0.1", port })));
  try {
    // "wx" fails when the file exists, even if two processes start at the same moment. Synchronous, because a
    // Clerk that waits for the file would read an empty one while the event loop does something else.
    writeFileSync(file, list, { flag: "wx" });
  } catch (error) {
    const problem =
      errnoOf(error) === "EEXIST"
        ? "exists already: leave -n out to run its nodes, or name another file"
        : `can't be written: ${messageOf(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}
