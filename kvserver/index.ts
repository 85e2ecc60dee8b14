export { KvServer, type KvServerConfig } from "./kvServer.js";
export { kvDefaults, type KvOptions } from "./options.js";
export { readSettings, type Settings } from "./settings.js";
export { startKvNode, type KvNode, type KvNodeConfig } from "./kvNode.js";
export { SkipList, type KeyValuePair } from "./skipList.js";
export { KvStateMachine } from "./state/stateMachine.js";
