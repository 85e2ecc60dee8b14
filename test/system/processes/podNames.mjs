/**
 * Preloaded into each test process with `node --import`. Emulates Kubernetes DNS by resolving pod names from the file
 * in POD_ADDRESSES.
 */

import dns from "node:dns";
import { readFileSync } from "node:fs";

const { prototype } = dns.promises.Resolver;
prototype.resolve6 = async () => [];
prototype.resolve4 = async (name) => {
  const addresses = JSON.parse(readFileSync(process.env.POD_ADDRESSES, "utf8"));
  return [addresses[name.split(".")[0]] ?? []].flat();
};
