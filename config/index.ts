/**
 * Reads the config file, `nodes.conf`, in the format of the C++ original.
 * @module
 */
export { ConfigError } from "../lib/configError.js";
export type { Logger } from "../lib/logger.js";
export { MprpcConfig, type ConfigValue, type NodeAddress } from "./mprpcConfig.js";
