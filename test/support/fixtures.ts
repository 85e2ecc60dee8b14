/** Clusters and other resources that are released when the current test finishes. */

import { afterAll, onTestFinished } from "vitest";
import { hasOpenssl, TestPki } from "./certificates.js";
import { InProcessCluster } from "./inProcessCluster.js";
import { ProcessCluster } from "./processCluster.js";

/** Call this in a test or in `beforeEach`. Resources are closed in reverse order. */
export function closeAfterTest<T extends { close(): unknown }>(resource: T): T {
  onTestFinished(async () => void (await resource.close()));
  return resource;
}

/** Calls `ProcessCluster.create` and closes the cluster after the test. */
export const createProcesses: typeof ProcessCluster.create = async (...args) =>
  closeAfterTest(await ProcessCluster.create(...args));

/** Like `createProcesses`, but also starts all nodes. */
export const startProcesses: typeof ProcessCluster.create = async (...args) => {
  const cluster = await createProcesses(...args);
  cluster.startAll();
  return cluster;
};

/** Calls `InProcessCluster.start` and closes the cluster after the test. */
export const startNodes: typeof InProcessCluster.start = async (...args) =>
  closeAfterTest(await InProcessCluster.start(...args));

/** A `TestPki` for all tests of a file. Call it outside of hooks, and skip the tests that use it unless `hasOpenssl`. */
export function sharePki(): TestPki {
  const pki = hasOpenssl ? new TestPki() : undefined;
  afterAll(() => pki?.remove());
  return pki!;
}
