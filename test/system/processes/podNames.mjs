/**
 * Preloaded into each test process with `node --import`. Emulates Kubernetes DNS by resolving pod names from the file
 * in POD_ADDRESSES.
 */
import dns from "node:dns";
import { readFileSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";

function addressOf(name) {
  const addresses = JSON.parse(readFileSync(process.env.POD_ADDRESSES, "utf8"));
  return addresses[name.split(".")[0]] ?? name;
}

for (const resolver of [dns, dns.promises]) {
  const { lookup } = resolver;
  resolver.lookup = (name, ...rest) => lookup.call(resolver, addressOf(name), ...rest);
}
syncBuiltinESMExports();
