import { afterAll, beforeAll } from "vitest";
import { Caller } from "./caller.js";
import { InProcessCluster } from "../../support/inProcessCluster.js";

/** A cluster for all tests of a file. `callers` and `cluster` are there as soon as the tests run. */
export interface SharedPorts {
  cluster: InProcessCluster;
  /** For each node a client of etcd, in the order of the ids. */
  callers: readonly Caller[];
}

export function shareEtcdPorts(nodes = 3, settings = {}): SharedPorts {
  const shared = {} as SharedPorts;
  beforeAll(async () => {
    shared.cluster = await InProcessCluster.start(nodes, settings, { etcd: true });
    shared.callers = shared.cluster.etcdAddresses.map((address) => new Caller(address));
  });
  afterAll(async () => {
    for (const caller of shared.callers) caller.close();
    await shared.cluster.close();
  });
  return shared;
}
