/** The key-value store in a worker thread. */

import { chooseCompatibility } from "../../kvserver/cpp/compatibility.js";
import { kvApplication } from "../../kvserver/kvNode.js";
import type { KvServer } from "../../kvserver/kvServer.js";
import { readSettings, type Settings } from "../../kvserver/settings.js";
import { UserPrincipal } from "../../kvserver/state/users/clients.js";
import { MiB } from "../../lib/bytes.js";
import { platform } from "../../lib/platform.js";
import type { EmbeddedApplication } from "./embeddedApplication.js";
import { LeaseReaper } from "./leaseReaper.js";

/** The default quota leaves most of the memory to the application. */
const memoryShare = 1 / 4;
const maxDefaultDataBytes = 1024 * MiB;
/** The history stays even if the application runs short of memory, so a small machine keeps less of it. */
const historyShare = 1 / 64;
const minDefaultHistoryBytes = 8 * MiB;
const maxDefaultHistoryBytes = 32 * MiB;

/** Local connections act as `root`. That grants nothing new, because the application can read the data directory. */
const localUser = new UserPrincipal("root");

export const embeddedStore: EmbeddedApplication<KvServer, Settings> = {
  application: kvApplication,
  localUser,
  createReaper: (dataDir, server) => new LeaseReaper(dataDir, server, localUser),
  snapshotsEarly: true,

  readSettings(config) {
    const settings = readSettings(config);
    chooseCompatibility(settings.replica).assertSupported("embedding");
    const memoryBytes = platform.memoryBytes();
    const maxDataBytes = Math.min(Math.floor(memoryBytes * memoryShare), maxDefaultDataBytes);
    const historyBytes = Math.max(Math.floor(memoryBytes * historyShare), minDefaultHistoryBytes);
    const defaultHistoryBytes = Math.min(historyBytes, maxDefaultHistoryBytes);
    return { ...settings, replica: { maxDataBytes, defaultHistoryBytes, ...settings.replica } };
  },
};
