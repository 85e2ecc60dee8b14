import type { AdminExtension } from "../../../cluster/admin/extension.js";
import type { HttpCaller } from "../../../cluster/admin/http/httpAuth.js";
import { dateNow } from "../../../lib/timers.js";
import { decodeEntries } from "../../../proto/keyValueCodecs.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import { listContenders } from "./contenders.js";
import { readJobOverview, type ReadRanges } from "./jobOverview.js";
import { getKeyView, listKeys, measurePrefix, readRanges, type StoreCaller } from "./keyBrowser.js";
import { listLeases } from "./leaseViews.js";
import { getStoreMetrics, getStoreUsage } from "./storeMetrics.js";

/** The store's figures, and the routes through which the admin UI browses it. */
export function extendAdmin(server: FrontEndParts): AdminExtension {
  const { store, access } = server;
  const identify = ({ controller }: HttpCaller): StoreCaller => ({
    controller,
    get user() {
      return access.getUser(controller);
    },
  });
  const routes: AdminExtension["routes"] = {
    "/api/leases": (_, caller) => listLeases(server, identify(caller)),
    "/api/lock": (query, caller) =>
      listContenders(server, identify(caller), getBytes(query, "name")),
    "/api/jobs": (_, caller) => listJobs(server, identify(caller)),
    "/api/keys": (query, caller) =>
      listKeys(store, identify(caller), getBytes(query, "prefix"), getBytes(query, "after")),
    "/api/size": (query, caller) =>
      measurePrefix(store, identify(caller), getBytes(query, "prefix"), getBytes(query, "after")),
    "/api/key": (query, caller) => getKeyView(server, identify(caller), getBytes(query, "key")),
  };
  return { routes, getMetrics: () => getStoreMetrics(server), getUsage: getStoreUsage };
}

async function listJobs({ store }: FrontEndParts, { user, controller }: StoreCaller) {
  // Check the login here. A caller without one has no readable ranges, so the store would get no read to reject.
  if (user.rejection !== null) throw user.rejection;
  const read: ReadRanges = async (reads) => {
    const results = await readRanges(store, controller, reads);
    return results.map((result) => ({ ...result, entries: decodeEntries(result.chunks) }));
  };
  const maxDetailBytes = 4 * 1024 ** 2;
  return readJobOverview(read, dateNow(), user.read, maxDetailBytes);
}

function getBytes(query: URLSearchParams, name: string): Buffer {
  return Buffer.from(query.get(name) ?? "", "base64url");
}
