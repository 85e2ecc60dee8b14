export type { TestClusterOptions } from "./localCluster.js";
export { startTestCluster } from "./startTestCluster.js";
export type { TestCluster } from "./testCluster.js";
export type {
  TestReplica,
  TestReplicaCluster,
  TestReplicaClusterOptions,
} from "./testReplicaCluster.js";
