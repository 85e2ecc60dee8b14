/** SSH tunnels to the admin ports of other machines, for links that work only on loopback. */

import { formatAddress, isLoopbackHost, isOwnAddress } from "../lib/address.js";
import { resolveHost } from "../lib/resolver.js";
import { formatWords } from "../lib/shellCommand.js";

export interface NodeLink {
  /** The host of the node's RPC address. */
  readonly host: string;
  /** The link as it works on the node's machine. */
  readonly url: URL;
}

export interface LocalLink {
  /** The link as it works on this machine. */
  readonly url: URL;
  /** The command that must be running for that, if any. */
  readonly tunnel?: string;
}

/** A tunnel keeps the node's port number, unless another of the links uses it. */
export async function addTunnels(links: readonly NodeLink[]): Promise<LocalLink[]> {
  const needs = await Promise.all(links.map(needsTunnel));
  const usedPorts = new Set(links.filter((_, at) => !needs[at]).map(({ url }) => getPort(url)));
  return links.map(({ host, url }, at) => {
    if (!needs[at]) return { url };
    let port = getPort(url);
    while (usedPorts.has(port)) port++;
    usedPorts.add(port);
    const forward = `${port}:${formatAddress({ host: getHost(url), port: getPort(url) })}`;
    return {
      url: new URL(`http://127.0.0.1:${port}/${url.hash}`),
      tunnel: formatWords(["ssh", "-L", forward, host], process.platform),
    };
  });
}

/** Whether the port listens only on the loopback interface of another machine. */
export async function needsTunnel({ host, url }: NodeLink): Promise<boolean> {
  if (!isLoopbackHost(getHost(url)) || isLoopbackHost(host)) return false;
  // SSH may know a name that DNS does not.
  const found = await resolveHost(host).catch(() => []);
  return !found.some(({ address }) => isLoopbackHost(address) || isOwnAddress(address));
}

/** Returns an IPv6 address without its brackets. */
export function getHost({ hostname }: URL): string {
  return hostname.replaceAll(/[[\]]/g, "");
}

export function getPort({ port }: URL): number {
  return Number(port || 80);
}
