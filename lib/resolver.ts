/**
 * Resolves host names without libuv's thread pool. `dns.lookup` runs at most two lookups at a time per process and can't
 * be canceled, so a name that times out would block all others, including those of the host application.
 *
 * Like Go's resolver, this one reads the hosts file, and then queries DNS with the search list of resolv.conf(5). Only
 * the remaining cases go to the system resolver, one at a time.
 */

import dns, { type LookupAddress } from "node:dns";
import { readFileSync } from "node:fs";
import { isIP, type LookupFunction } from "node:net";
import { codedError, getErrorCode } from "./errors.js";
import { findShortage } from "./shortage.js";
import { clearTimeout, setTimeout } from "./timers.js";

type CreateResolver = (limits: dns.ResolverOptions) => dns.promises.Resolver;

/** The pause before a lookup is repeated while the earlier ones are still waiting. */
const repeatMs = 1_000;
/** Once one address family has been found, the other has this long to follow (RFC 8305, section 3). */
const otherFamilyMs = 50;

const pending = new Map<string, Promise<LookupAddress[]>>();
let systemQueue: Promise<unknown> = Promise.resolve();

/**
 * Returns at least one address. Concurrent calls for a name share one lookup, and nothing is cached.
 * @throws Error with the code ENOTFOUND, EAI_AGAIN if DNS does not respond, or that of a shortage.
 */
export function resolveHost(host: string): Promise<LookupAddress[]> {
  if (isIP(host) !== 0) return Promise.resolve([toLookupAddress(host)]);
  if (!pending.has(host))
    pending.set(
      host,
      resolveName(host).finally(() => pending.delete(host)),
    );
  return pending.get(host)!;
}

/** Returns the first address of `resolveHost`. */
export async function resolveAddress(host: string): Promise<string> {
  return (await resolveHost(host))[0]!.address;
}

/** `resolveHost` as the `lookup` option of a socket. */
export const lookUpHost: LookupFunction = (host, { all }, done) =>
  void resolveHost(host).then(
    (found) => (all ? done(null, found) : done(null, found[0]!.address, found[0]!.family)),
    (error: Error) => done(error, ""),
  );

async function resolveName(host: string): Promise<LookupAddress[]> {
  const listed = readRows("/etc/hosts")
    .filter(([address, ...names]) => names.includes(host.toLowerCase()) && isIP(address!) !== 0)
    .map(([address]) => toLookupAddress(address!));
  if (listed.length > 0) return listed;
  // macOS and Windows keep their DNS configuration elsewhere.
  const config = process.platform === "linux" ? readRows("/etc/resolv.conf") : [];
  if (config.length === 0) return lookUpInSystem(host);
  try {
    return await queryRepeatedly(host, config);
  } catch (error) {
    const [, ...sources] = readRows("/etc/nsswitch.conf").find(([key]) => key === "hosts:") ?? [];
    if (sources.every((source) => source === "files" || source === "dns")) throw error;
    return lookUpInSystem(host);
  }
}

/**
 * Some name servers drop the queries for a stopped container. Sending the query again finds the restarted container
 * without waiting for the first query to time out.
 */
function queryRepeatedly(host: string, config: string[][]): Promise<LookupAddress[]> {
  const resolvers: dns.promises.Resolver[] = [];
  const { Resolver } = dns.promises;
  const createResolver: CreateResolver = (limits) => {
    resolvers.push(new Resolver(limits));
    return resolvers.at(-1)!;
  };
  let timer: NodeJS.Timeout;
  return new Promise<LookupAddress[]>((resolve, reject) => {
    const query = (): void => {
      timer = setTimeout(query, repeatMs);
      queryDns(host, config, createResolver).then(resolve, reject);
    };
    query();
  }).finally(() => {
    clearTimeout(timer);
    for (const resolver of resolvers) resolver.cancel();
  });
}

async function queryDns(
  host: string,
  config: string[][],
  createResolver: CreateResolver,
): Promise<LookupAddress[]> {
  const options = config.filter(([key]) => key === "options").flat();
  const getOption = (name: string, initial: number): number =>
    Number(options.findLast((it) => it.startsWith(`${name}:`))?.split(":")[1] ?? initial);
  const [, ...domains] = config.findLast(([key]) => key === "search" || key === "domain") ?? [];
  const searched = host.endsWith(".") ? [] : domains.map((domain) => `${host}.${domain}`);
  const isQualified = host.split(".").length > getOption("ndots", 1);
  const limits = { timeout: 1000 * getOption("timeout", 5), tries: getOption("attempts", 2) };
  for (const name of isQualified ? [host, ...searched] : [...searched, host]) {
    // A resolver shortens its timeout after quick responses, so each name gets a new one.
    const resolver = createResolver(limits);
    const queries = [resolver.resolve4(name), resolver.resolve6(name)];
    for (const query of queries)
      query.then(
        (found) => found.length > 0 && setTimeout(() => resolver.cancel(), otherFamilyMs).unref(),
        () => {},
      );
    const results = await Promise.allSettled(queries);
    const found = results.flatMap((it) => (it.status === "fulfilled" ? it.value : []));
    if (found.length > 0) return found.map(toLookupAddress);
    const codes = results.map((it) => it.status === "rejected" && getErrorCode(it.reason));
    if ([dns.TIMEOUT, dns.CONNREFUSED, dns.CANCELLED].some((code) => codes.includes(code)))
      throw lookupError("EAI_AGAIN", host);
  }
  throw lookupError("ENOTFOUND", host);
}

/** Runs one system lookup at a time. libuv allows two, so one remains for the application. */
function lookUpInSystem(host: string): Promise<LookupAddress[]> {
  const result = systemQueue.then(() => dns.promises.lookup(host, { all: true }));
  systemQueue = result.catch(() => {});
  return result;
}

/** Returns the words of each line in lowercase, without comments. A missing or forbidden file counts as empty. */
function readRows(file: string): string[][] {
  try {
    const lines = readFileSync(file, "latin1").toLowerCase().split("\n");
    return lines.map((line) =>
      line
        .replace(/[#;].*/, "")
        .trim()
        .split(/\s+/),
    );
  } catch (error) {
    if (findShortage(error) !== undefined) throw error;
    return [];
  }
}

function toLookupAddress(address: string): LookupAddress {
  return { address, family: isIP(address) };
}

function lookupError(code: string, hostname: string): Error {
  return Object.assign(codedError(code, `cannot resolve ${hostname} (${code})`), { hostname });
}
