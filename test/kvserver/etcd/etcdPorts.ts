import { afterAll, beforeAll } from "vitest";
import { silentLogger } from "../../../lib/logger.js";
import { RpcError } from "../../../rpc/api/status.js";
import {
  startTestCluster,
  type TestCluster,
  type TestClusterOptions,
} from "../../../testing/index.js";
import { Caller } from "./caller.js";

export interface EtcdCluster {
  readonly cluster: TestCluster;
  /** Where the nodes take clients of etcd, in the order of their ids. */
  readonly addresses: readonly string[];
}

type Settings = TestClusterOptions["settings"];

/** With these settings, the leader changes only when a test says so, however busy the machine is. */
export const steadyLeader = { minElectionTimeoutMs: 300_000, maxElectionTimeoutMs: 600_000 };

/** Starts a cluster whose nodes have a port for clients of etcd. */
export async function startEtcdPorts(
  nodes = 3,
  log = silentLogger,
  settings: Settings = {},
): Promise<EtcdCluster> {
  for (;;) {
    try {
      const cluster = await startTestCluster({
        nodes,
        log,
        settings: { ...settings, etcdPort: -1 },
      });
      return { cluster, addresses: cluster.nodes.map(({ port }) => `127.0.0.1:${port + 2000}`) };
    } catch (error) {
      // Another program may use one of these ports.
      if (!(error instanceof RpcError)) throw error;
    }
  }
}

/** A cluster for all tests of a file. `callers` and `cluster` are there as soon as the tests run. */
export interface SharedPorts {
  cluster: TestCluster;
  /** For each node a client of etcd, in the order of the ids. */
  callers: readonly Caller[];
}

export function shareEtcdPorts(nodes = 3, settings: Settings = {}): SharedPorts {
  const shared = {} as SharedPorts;
  beforeAll(async () => {
    const { cluster, addresses } = await startEtcdPorts(nodes, silentLogger, settings);
    Object.assign(shared, { cluster, callers: addresses.map((address) => new Caller(address)) });
  });
  afterAll(async () => {
    for (const caller of shared.callers) caller.close();
    await shared.cluster.close();
  });
  return shared;
}
