/**
 * Re-exports the generated code: messages, codecs, and each service's methods, descriptor, base class and stub. Import
 * generated code only through this module.
 */
export * from "./gen/messages.js";
export * from "./gen/raft/messages.js";
export * from "./gen/raft/services.js";
export * from "./gen/services.js";
export * from "./kvServerRpc.js";
