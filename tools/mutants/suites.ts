import type { Mutant } from "./mutant.js";

/** The suites that can catch a mutant, from randomized tests to tests of individual rules. */
export const suiteNames = ["seeds", "scenarios", "rules"] as const;
export type SuiteName = (typeof suiteNames)[number];

type Layer = Mutant["layer"];

const servers = {
  seeds: ["test/sim/servers/seeds.slow.test.ts"],
  scenarios: ["test/sim/labs/kv/"],
};

/** The arguments of `vitest run` for each suite. */
const suites: Readonly<Record<Layer, Readonly<Record<SuiteName, readonly string[]>>>> = {
  core: {
    seeds: ["test/sim/core/seeds.slow.test.ts"],
    scenarios: ["test/sim/labs/raft/", "test/sim/core/scenarios.test.ts"],
    rules: ["test/raft/core/"],
  },
  joining: { ...servers, rules: ["test/raft/core/joining.test.ts", "test/raft/persister/"] },
  peer: {
    ...servers,
    rules: [
      "test/raft/handshake/",
      "test/cluster/identity/",
      "test/raft/driver/",
      "test/raft/raftRpcUtil/",
      "test/system/security/catchingUp.slow.test.ts",
    ],
  },
  // No other suites, so that these mutants test the simulation itself.
  machines: { seeds: ["test/sim/servers/identity.slow.test.ts"], scenarios: [], rules: [] },
  server: {
    ...servers,
    rules: [
      "test/kvserver/",
      "test/cluster/",
      "test/sim/servers/leaseExpiry.slow.test.ts",
      "test/sim/servers/retention.slow.test.ts",
      "test/raft/implausibleTerms.test.ts",
      "test/raft/raft.test.ts",
      "test/raft/mistakes.test.ts",
      "test/raft/applyChan.test.ts",
      "test/raft/driver/snapshotReceiver.test.ts",
    ],
  },
  v1: {
    seeds: ["test/sim/servers/v1Clients.slow.test.ts"],
    scenarios: [],
    rules: ["test/kvserver/cpp/v1Sessions.test.ts"],
  },
  members: { ...servers, rules: ["test/cluster/members/"] },
  backup: {
    seeds: ["test/cluster/backup/backup.test.ts", "test/cluster/backup/newCluster.test.ts"],
    scenarios: ["test/cluster/backup/restore.test.ts", "test/cli/data/recover.slow.test.ts"],
    rules: ["test/cluster/status/maintenanceService.test.ts"],
  },
  commandLine: { seeds: [], scenarios: [], rules: ["test/cli/kv.test.ts"] },
  store: {
    seeds: ["test/kvserver/mvcc/slowReaders.slow.test.ts"],
    scenarios: ["test/kvserver/state/"],
    rules: [
      "test/kvserver/mvcc/versionedStore.test.ts",
      "test/kvserver/mvcc/assertions.test.ts",
      "test/kvserver/failedAssertion.test.ts",
    ],
  },
  requests: {
    ...servers,
    seeds: ["test/sim/servers/etcd.slow.test.ts"],
    rules: [
      "test/cluster/replica/appliedState.test.ts",
      "test/cluster/replica/forwarding.slow.test.ts",
      "test/kvserver/requests/largeRequests.slow.test.ts",
    ],
  },
  attach: {
    seeds: [],
    scenarios: [
      "test/embed/attach.slow.test.ts",
      "test/embed/createNode.slow.test.ts",
      "test/embed/root.slow.test.ts",
    ],
    rules: ["test/embed/turn.test.ts"],
  },
  fallback: {
    seeds: [],
    scenarios: ["test/sim/labs/kv/memberClerk.slow.test.ts"],
    rules: ["test/embed/fallbackChannel.test.ts"],
  },
  holder: { seeds: [], scenarios: [], rules: ["test/embed/leaseHolder.test.ts"] },
  adapters: {
    seeds: [],
    scenarios: [],
    rules: [
      "test/clerk/adapters/limits.test.ts",
      "test/clerk/adapters/expressSession.test.ts",
      "test/clerk/adapters/expressRateLimit.test.ts",
      "test/clerk/adapters/keyv.test.ts",
    ],
  },
  register: {
    seeds: [],
    scenarios: [],
    rules: ["test/clerk/recipes/register.test.ts", "test/clerk/recipes/register.slow.test.ts"],
  },
  replica: { seeds: [], scenarios: [], rules: ["test/embed/machine/stateMachine.slow.test.ts"] },
  watch: {
    seeds: ["test/kvserver/watch/seeds.slow.test.ts"],
    scenarios: ["test/kvserver/watch/watch.slow.test.ts"],
    rules: ["test/kvserver/watch/watchHub.test.ts"],
  },
  directory: {
    seeds: [],
    scenarios: [],
    rules: [
      "test/raft/persister/lostFiles.slow.test.ts",
      "test/embed/storeId.slow.test.ts",
      "test/embed/projectDirectory.slow.test.ts",
    ],
  },
  storage: {
    ...servers,
    rules: ["test/raft/persister/", "test/lib/nodeFs.test.ts"],
  },
  lock: { seeds: [], scenarios: [], rules: ["test/lib/dirLock.test.ts"] },
  splitBrain: {
    seeds: [],
    scenarios: ["test/embed/splitBrain.slow.test.ts"],
    rules: [
      "test/cluster/identity/peers.test.ts",
      "test/cluster/identity/splitBrain.test.ts",
      "test/raft/core/termHistory.test.ts",
      "test/raft/core/paperReplication.test.ts",
      "test/raft/cpp/lostWrites.test.ts",
    ],
  },
  codecs: { seeds: [], scenarios: [], rules: ["test/rpc/gen/", "test/rpc/protobuf/"] },
  rpc: {
    seeds: ["test/rpc/fuzz/fuzz.slow.test.ts"],
    scenarios: ["test/rpc/soak.test.ts"],
    rules: [
      "test/rpc/calls.test.ts",
      "test/rpc/server/admission.test.ts",
      "test/rpc/server/drain.test.ts",
      "test/rpc/server/handlerFaults.test.ts",
      "test/rpc/server/reusedReplies.slow.test.ts",
      "test/rpc/server/routing.test.ts",
      "test/rpc/lifecycle.test.ts",
      "test/rpc/limits.slow.test.ts",
      "test/rpc/requestStreams.slow.test.ts",
      "test/rpc/reusedController.test.ts",
      "test/rpc/streamCredit.test.ts",
      "test/rpc/streams.test.ts",
      "test/rpc/tls/tlsDirectory.test.ts",
      "test/rpc/transports.test.ts",
    ],
  },
  http2: {
    seeds: ["test/rpc/fuzz/http2Fuzz.slow.test.ts"],
    scenarios: ["test/rpc/http2/clients.test.ts"],
    rules: [
      "test/rpc/grpc/streams.test.ts",
      "test/rpc/http2/floods.slow.test.ts",
      "test/rpc/http2/headerMemory.test.ts",
      "test/rpc/http2/hpack.test.ts",
      "test/rpc/http2/http2.test.ts",
    ],
  },
  clerk: { ...servers, rules: ["test/clerk/"] },
  batch: {
    seeds: ["test/sim/servers/order.slow.test.ts"],
    scenarios: [
      "test/clerk/calls/overload.slow.test.ts",
      "test/clerk/calls/rejections.slow.test.ts",
    ],
    rules: [
      "test/clerk/calls/batches.test.ts",
      "test/clerk/calls/ownWrites.test.ts",
      "test/clerk/calls/session.test.ts",
      "test/kvserver/state/sessions.test.ts",
    ],
  },
  // In virtual time, a mutant that makes a recipe hang fails at once.
  jobs: {
    seeds: [],
    scenarios: [],
    rules: [
      "test/clerk/recipes/cron.test.ts",
      "test/clerk/recipes/queue.test.ts",
      "test/clerk/recipes/queueControls.test.ts",
      "test/sim/recipes/heldJobs.test.ts",
      "test/clerk/recipes/queueControls.slow.test.ts",
      "test/clerk/recipes/queueCancel.slow.test.ts",
      "test/clerk/recipes/queueRate.slow.test.ts",
      "test/clerk/recipes/queueTransact.test.ts",
      "test/clerk/recipes/queue.slow.test.ts",
      "test/clerk/recipes/queueSharing.slow.test.ts",
    ],
  },
  feed: {
    seeds: ["test/sim/servers/feeds.slow.test.ts"],
    scenarios: ["test/kvserver/state/"],
    rules: ["test/clerk/feed/", "test/raft/core/clusterVersions.test.ts"],
  },
  recipes: { seeds: ["test/sim/recipes/"], scenarios: [], rules: [] },
  access: {
    seeds: ["test/kvserver/requests/secrecy.test.ts"],
    scenarios: [
      "test/system/security/credentials.slow.test.ts",
      "test/system/security/revocation.slow.test.ts",
      "test/system/security/catchingUp.slow.test.ts",
      "test/system/security/methods.slow.test.ts",
    ],
    rules: [
      "test/kvserver/requests/accessControl.slow.test.ts",
      "test/cluster/audit.test.ts",
      "test/kvserver/state/users/keyRanges.test.ts",
      "test/kvserver/requests/passwords.test.ts",
      "test/kvserver/requests/sessionOwners.test.ts",
      "test/kvserver/state/sessions.test.ts",
      "test/kvserver/api/etcd/permissions.slow.test.ts",
    ],
  },
};

export function getSuiteFiles(layer: Layer, suite: SuiteName): string[] {
  return [...suites[layer][suite]];
}
