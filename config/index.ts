export * from "../lib/address.js";
export * from "../lib/configError.js";
export * from "../lib/logger.js";
export * from "./mprpcConfig.js";
export * from "./settings.js";
