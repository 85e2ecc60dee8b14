export { KvServer, type KvServerConfig } from "./kvServer.js";
export { KvNode, type NodeConfig } from "./process/node.js";
export { SkipList, type KeyValuePair } from "./skipList.js";
export { KvStateMachine } from "./state/stateMachine.js";
