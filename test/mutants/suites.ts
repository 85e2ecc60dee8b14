import type { Mutant } from "./mutant.js";

/** The suites that can catch a mutant, from randomized tests to tests of individual rules. */
export const suiteNames = ["seeds", "scenarios", "rules"] as const;
export type SuiteName = (typeof suiteNames)[number];

type Layer = Mutant["layer"];

const servers = {
  seeds: ["test/sim/servers/seeds.test.ts"],
  scenarios: ["test/sim/labs/kv/"],
};

/** The arguments of `vitest run` for each suite. */
const suites: Readonly<Record<Layer, Readonly<Record<SuiteName, readonly string[]>>>> = {
  core: {
    seeds: ["test/sim/core/seeds.test.ts"],
    scenarios: ["test/sim/labs/raft/", "test/sim/core/scenarios.test.ts"],
    rules: ["test/raft/core/", "test/raft/interaction/"],
  },
  joining: { ...servers, rules: ["test/raft/core/joining.test.ts", "test/raft/persister/"] },
  peer: {
    ...servers,
    rules: [
      "test/raft/transport/",
      "test/raft/driver/",
      "test/raft/raftRpcUtil.test.ts",
      "test/raft/raftService.test.ts",
      "test/security/catchingUp.test.ts",
    ],
  },
  // No other suites, so that these mutants test the simulation itself.
  machines: { seeds: ["test/sim/servers/identity.test.ts"], scenarios: [], rules: [] },
  server: {
    ...servers,
    rules: [
      "test/kvserver/",
      "test/sim/servers/leaseExpiry.test.ts",
      "test/sim/servers/retention.test.ts",
      "test/raft/implausibleTerms.test.ts",
      "test/raft/raft.test.ts",
      "test/raft/driver/snapshotReceiver.test.ts",
    ],
  },
  v1: {
    seeds: ["test/sim/servers/v1Clients.test.ts"],
    scenarios: [],
    rules: ["test/kvserver/cpp/v1Sessions.test.ts"],
  },
  members: { ...servers, rules: ["test/kvserver/members/"] },
  backup: {
    seeds: ["test/kvserver/data/backup.test.ts", "test/kvserver/data/newCluster.test.ts"],
    scenarios: ["test/kvserver/data/restore.test.ts", "test/kvserver/data/recover.test.ts"],
    rules: ["test/kvserver/service/maintenance.test.ts"],
  },
  store: {
    seeds: ["test/kvserver/store/slowReaders.test.ts"],
    scenarios: ["test/kvserver/state/"],
    rules: ["test/kvserver/store/versionedStore.test.ts"],
  },
  requests: {
    ...servers,
    seeds: ["test/sim/servers/etcd.test.ts"],
    rules: [
      "test/kvserver/service/appliedState.test.ts",
      "test/kvserver/service/forwarding.test.ts",
      "test/kvserver/service/largeRequests.test.ts",
    ],
  },
  replica: { seeds: [], scenarios: [], rules: ["test/embed/stateMachine.test.ts"] },
  watch: {
    seeds: ["test/kvserver/watch/seeds.test.ts"],
    scenarios: ["test/kvserver/watch/watch.test.ts"],
    rules: ["test/kvserver/watch/watchHub.test.ts"],
  },
  storage: { ...servers, rules: ["test/raft/persister/"] },
  rpc: {
    seeds: ["test/rpc/fuzz/fuzz.test.ts"],
    scenarios: ["test/rpc/soak.test.ts"],
    rules: [
      "test/rpc/calls.test.ts",
      "test/rpc/server/admission.test.ts",
      "test/rpc/server/drain.test.ts",
      "test/rpc/server/handlerFaults.test.ts",
      "test/rpc/lifecycle.test.ts",
      "test/rpc/limits.test.ts",
      "test/rpc/requestStreams.test.ts",
      "test/rpc/streamCredit.test.ts",
      "test/rpc/streams.test.ts",
      "test/rpc/tls/tlsDirectory.test.ts",
      "test/rpc/transports.test.ts",
    ],
  },
  http2: {
    seeds: ["test/rpc/fuzz/http2Fuzz.test.ts"],
    scenarios: ["test/rpc/http2/clients.test.ts"],
    rules: [
      "test/rpc/grpc/streams.test.ts",
      "test/rpc/http2/floods.test.ts",
      "test/rpc/http2/hpack.test.ts",
      "test/rpc/http2/http2.test.ts",
    ],
  },
  clerk: { ...servers, rules: ["test/clerk/"] },
  access: {
    seeds: ["test/kvserver/access/secrecy.test.ts"],
    scenarios: ["test/security/catchingUp.test.ts", "test/security/methods.test.ts"],
    rules: [
      "test/kvserver/access/access.test.ts",
      "test/kvserver/access/audit.test.ts",
      "test/kvserver/access/keyRanges.test.ts",
      "test/kvserver/access/passwords.test.ts",
      "test/kvserver/access/sessionOwners.test.ts",
      "test/kvserver/state/sessions.test.ts",
      "test/kvserver/etcd/permissions.test.ts",
    ],
  },
};

export function getSuiteFiles(layer: Layer, suite: SuiteName): string[] {
  return [...suites[layer][suite]];
}
