import type { Application } from "../cluster/node/application.js";
import { ClusterNode, type NodeConfig } from "../cluster/node/clusterNode.js";
import { platform } from "../lib/platform.js";
import { defaultHistoryMs, unlimitedHistoryMs } from "../proto/limits.js";
import { extendAdmin } from "./api/admin/routes.js";
import { kvFormat } from "./backup/kvFormat.js";
import { chooseCompatibility } from "./cpp/compatibility.js";
import { KvServer } from "./kvServer.js";
import { kvDefaults } from "./options.js";
import type { Settings } from "./settings.js";

export type KvNodeConfig = NodeConfig<Settings>;
/** A complete node of the key-value store. */
export type KvNode = ClusterNode<KvServer>;

/** The etcd API is loaded lazily, because most clusters don't use it. */
const loadEtcdPort = () => import("./api/etcd/etcdPort.js");

export const kvApplication: Application<KvServer, Settings> = {
  name: kvFormat.application,
  canRebuild: true,
  stateFormat: kvFormat,
  createServer: (config) =>
    new KvServer({ ...config, measureMemory: () => platform.measureMemory() }),
  getServerDefaults: ({ node }) => ({
    maxResultBytes: getDefaultResultBytes(),
    // etcd clients need a history without an age limit, because they resume a watch after its last event, however old
    // that is. A Clerk resumes after the last progress report, which is recent.
    defaultHistoryMs: node.etcdPort ? unlimitedHistoryMs : defaultHistoryMs,
  }),
  getStorageQuota: ({ storageQuota }) => storageQuota,
  extendAdmin,
  choosePeerMode: (config) => chooseCompatibility(config.settings.replica).createPeerMode(config),
  extraPort: {
    setting: "etcdPort",
    isEnabled: ({ node }) => Boolean(node.etcdPort),
    resolve: async ({ node }, nodePort, security) =>
      (await loadEtcdPort()).resolveEtcdAddress(node, nodePort, security),
    open: async (context) => (await loadEtcdPort()).openEtcdPort(context),
  },
};

/** A result exists in several copies on its way out, and all must fit into the memory that the storage quota leaves. */
function getDefaultResultBytes(): number {
  return Math.min(kvDefaults.maxResultBytes, Math.floor(platform.memoryBytes() / 16));
}

/** Starts a node of the key-value store: see `ClusterNode.start`. */
export function startKvNode(config: KvNodeConfig): Promise<KvNode> {
  return ClusterNode.start(config, kvApplication);
}
