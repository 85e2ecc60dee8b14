/** kvServerRPC.proto as compiled by `mprpc-raft gen`. The package itself uses the output of pbjs. */
export * from "./gen/messages.js";
export * from "./gen/services.js";
