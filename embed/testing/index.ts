/**
 * In-process clusters for application tests. Start with `startTestCluster`.
 * @module
 */
export type { TestClusterOptions } from "./localCluster.js";
export { startTestCluster } from "./startTestCluster.js";
export type { TestCluster } from "./testCluster.js";
export type {
  CommandOf,
  ResultOf,
  TestReplica,
  TestReplicaCluster,
  TestReplicaClusterOptions,
} from "./testReplicaCluster.js";
