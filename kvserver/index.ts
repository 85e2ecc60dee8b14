export { KvServer, type KvServerConfig } from "./kvServer.js";
export { kvDefaults, type KvOptions } from "./options.js";
export { readSettings, type Settings } from "./settings.js";
export { KvNode, type NodeConfig } from "../cluster/node/clusterNode.js";
export { SkipList, type KeyValuePair } from "./skipList.js";
export { KvStateMachine } from "./state/stateMachine.js";
