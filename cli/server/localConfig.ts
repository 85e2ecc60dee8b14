import { writeFileSync } from "node:fs";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { formatConfigFile } from "../../config/mprpcConfig.js";
import { freePorts } from "../../lib/freePorts.js";

/**
 * Writes a config file for `count` local nodes on currently free ports.
 * @throws ConfigError if the file exists or can't be written.
 */
export async function writeConfigWithFreePorts(file: string, count: number): Promise<void> {
  const ports = await freePorts(count);
  const list = formatConfigFile(ports.map((port) => ({ host: "127.0.0.1", port })));
  try {
    // "wx" creates the file exclusively, even if two processes race. The write is synchronous so that a Clerk polling
    // for the file does not read it while it is still empty.
    writeFileSync(file, list, { flag: "wx" });
  } catch (error) {
    const problem =
      getErrorCode(error) === "EEXIST"
        ? "already exists: omit -n to run its nodes, or specify another file"
        : `can't be written: ${getErrorMessage(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}
