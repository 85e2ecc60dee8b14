import { BlockList, isIP } from "node:net";

const loopback = new BlockList();
// Also matches IPv4-mapped IPv6 addresses, such as ::ffff:127.0.0.1.
loopback.addSubnet("127.0.0.0", 8);
loopback.addAddress("::1", "ipv6");

/** Returns true if `address` is a loopback IP address. */
export function isLoopback(address: string): boolean {
  const version = isIP(address);
  return version !== 0 && loopback.check(address, version === 6 ? "ipv6" : "ipv4");
}

/** Like `isLoopback`, but also accepts "localhost". Other host names are not resolved. */
export function isLoopbackHost(host: string): boolean {
  return host.toLowerCase() === "localhost" || isLoopback(host);
}
