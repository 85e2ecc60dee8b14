import type { AdminExtension } from "../../../cluster/admin/extension.js";
import type { HttpCaller } from "../../../cluster/admin/http/httpAuth.js";
import type { FrontEndParts } from "../../requests/serviceParts.js";
import { getStoreMetrics, getStoreUsage } from "./storeMetrics.js";
import { getKeyView, listKeys, measurePrefix, type StoreCaller } from "./keyBrowser.js";
import { listLeases } from "./leaseViews.js";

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
    "/api/keys": (query, caller) =>
      listKeys(store, identify(caller), getBytes(query, "prefix"), getBytes(query, "after")),
    "/api/size": (query, caller) =>
      measurePrefix(store, identify(caller), getBytes(query, "prefix"), getBytes(query, "after")),
    "/api/key": (query, caller) => getKeyView(store, identify(caller), getBytes(query, "key")),
  };
  return { routes, getMetrics: () => getStoreMetrics(server), getUsage: getStoreUsage };
}

function getBytes(query: URLSearchParams, name: string): Buffer {
  return Buffer.from(query.get(name) ?? "", "base64url");
}
