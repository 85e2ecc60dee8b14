import type { DataClient } from "./client.js";
import { ClerkClient } from "./clerkClient.js";
import { EtcdDataClient } from "./etcdDataClient.js";

/** @param address the leader's address. */
export function connectTo(store: string, address: string): DataClient {
  return store.startsWith("etcd") ? new EtcdDataClient(address) : new ClerkClient(address);
}
