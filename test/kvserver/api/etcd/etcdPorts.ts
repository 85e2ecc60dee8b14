import { afterAll, beforeAll } from "vitest";
import { InProcessCluster } from "../../../support/inProcessCluster.js";
import { Caller } from "./caller.js";

/** A cluster shared by all tests in a file. `callers` and `cluster` are set before the first test runs. */
export interface SharedPorts {
  cluster: InProcessCluster;
  /** One etcd client per node, in ID order. */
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
