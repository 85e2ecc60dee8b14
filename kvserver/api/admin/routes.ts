import type { Handler } from "../../../cluster/admin/http/adminServer.js";
import type { HttpCaller } from "../../../cluster/admin/http/httpAuth.js";
import type { KvServer } from "../../kvServer.js";
import { getKeyView, listKeys, type StoreCaller } from "./keys.js";
import { listLeases } from "./leases.js";

/** The routes through which the admin UI browses the store. */
export function createAdminRoutes(server: KvServer): Record<string, Handler> {
  const { store, access } = server;
  const identify = ({ controller }: HttpCaller): StoreCaller => ({
    controller,
    get user() {
      return access.getUser(controller);
    },
  });
  return {
    "/api/leases": (_, caller) => listLeases(server, identify(caller)),
    "/api/keys": (query, caller) =>
      listKeys(store, identify(caller), getBytes(query, "prefix"), getBytes(query, "after")),
    "/api/key": (query, caller) => getKeyView(store, identify(caller), getBytes(query, "key")),
  };
}

function getBytes(query: URLSearchParams, name: string): Buffer {
  return Buffer.from(query.get(name) ?? "", "base64url");
}
