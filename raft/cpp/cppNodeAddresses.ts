import { isIP } from "node:net";
import { getPeerHost, parseSubnets, isLoopback } from "../../lib/address.js";
import { resolveHost } from "../../lib/resolver.js";
import { performance } from "../../lib/timers.js";

/** The minimum time between two DNS lookups. */
const minLookupIntervalMs = 5_000;

/**
 * The allowed source addresses of C++ nodes. C++ nodes cannot authenticate, so anyone who can send from one of these
 * addresses can impersonate the node.
 *
 * The kernel chooses a connection's source address, so it may differ from the node's listen address. On Debian, a C++
 * node listens on 127.0.1.1 and connects from 127.0.0.1.
 */
export class CppNodeAddresses {
  readonly #hosts: readonly string[];
  /** The IP addresses of each host. */
  readonly #addresses: (readonly string[])[];
  readonly #isExtraSource: (address: string) => boolean;
  #lookedUpAt = -Infinity;

  private constructor(hosts: readonly string[], extraSources: string) {
    this.#hosts = hosts;
    this.#addresses = hosts.map(() => []);
    this.#isExtraSource = parseSubnets(extraSources) ?? (() => false);
  }

  /**
   * Resolves the host names of `nodes`. Names that fail to resolve are retried later.
   * @param extraSources the value of the `cppSourceAddresses` setting.
   */
  static async of(
    nodes: readonly { readonly host: string }[],
    extraSources = "",
  ): Promise<CppNodeAddresses> {
    const hosts = nodes.map(({ host }) => host);
    const found = new CppNodeAddresses(hosts, extraSources);
    await found.#lookUp();
    return found;
  }

  /** Returns true if `peer` (`ip:port`) is an allowed source address for node `id`. */
  isNode(id: number, peer: string): boolean {
    const addresses = this.#addresses[id];
    if (addresses === undefined) return false;
    const source = sourceAddress(peer);
    if (addresses.includes(source) || this.#isExtraSource(source)) return true;
    if (isLoopback(source) && addresses.some(isLoopback)) return true;
    // The node may have moved to another host. Resolve again so that its next request is accepted.
    void this.#lookUp();
    return false;
  }

  /** Explains why `isNode` returned false. */
  describeMismatch(id: number, peer: string): string {
    const source = sourceAddress(peer);
    const host = this.#hosts[id];
    const claim = `${source} sent a request as C++ node ${id}`;
    if (host === undefined) return `${claim}, which is not in the config file`;
    const resolved = this.#addresses[id]!.join(", ") || "unresolved";
    const listed = isIP(host) === 0 ? `${host} (${resolved})` : host;
    return `${claim}, whose address in the config file is ${listed}. To allow this source address, set cppSourceAddresses=${source}`;
  }

  async #lookUp(): Promise<void> {
    const now = performance.now();
    if (now - this.#lookedUpAt < minLookupIntervalMs) return;
    this.#lookedUpAt = now;
    await Promise.all(
      this.#hosts.map(async (host, id) => {
        const found = await resolveHost(host).catch(() => null);
        if (found !== null) this.#addresses[id] = found.map(({ address }) => address);
      }),
    );
  }
}

/** A server that listens on IPv6 sees IPv4 peers as `::ffff:10.0.0.1`. */
function sourceAddress(peer: string): string {
  return getPeerHost(peer).replace(/^::ffff:/i, "");
}
