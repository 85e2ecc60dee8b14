/** Detects a configuration that does not describe the data directory with which it is used. */

import path from "node:path";
import { canonicalAddress, formatAddress, parseAddress } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { delay, type Environment } from "../../lib/environment.js";
import { StorageError } from "../../lib/files/storageError.js";
import type { StorageFs } from "../../lib/files/storageFs.js";
import { findMember, type Members } from "../../raft/core/index.js";
import { isAt } from "../identity/decideStart.js";
import type { Sighting, Survey } from "../identity/probes.js";
import { listIfExists } from "../identity/quarantine.js";
import { findNodeIds } from "../nodeDirectories.js";
import type { NodeSite } from "./nodeBootstrap.js";
import type { DirectoryRules } from "./nodeStorage.js";

interface DirectoryConfig {
  readonly bootstrap: NodeSite;
  readonly dataDir: string;
  readonly environment: Environment;
  readonly fs: StorageFs;
  readonly rules: DirectoryRules;
}

/** A load balancer may pass a probe to a node that is down, such as this one, so one failure proves nothing. */
const maxSurveys = 5;
const surveyPauseMs = 100;

/**
 * A restarted node dials the members that its directory records, whatever its configuration says. If the configuration
 * describes other nodes while those members still run, the directory is a copy, and its writes would reach them.
 * @param found the nodes that have responded at the recorded addresses.
 * @throws ConfigError
 */
export async function checkNotCloned(
  { bootstrap, dataDir, environment }: DirectoryConfig,
  { members, clusterId }: Members,
  found: ReadonlyMap<string, Sighting>,
  survey: Survey,
): Promise<void> {
  const configured = canonicalize([
    ...bootstrap.addresses,
    ...bootstrap.members.members.flatMap((it) => it.addresses),
    ...bootstrap.seeds.map(formatAddress),
  ]);
  if (members.some((it) => isAt(it, configured))) return;
  const isOurs = (node: Sighting | undefined): boolean =>
    node !== undefined && node.clusterId === clusterId;
  const running = members.flatMap((it) => it.addresses).find((it) => isOurs(found.get(it)));
  if (running === undefined) return;
  // The configuration may reach the same nodes by other names, or through a tunnel or a load balancer.
  for (let count = 0; count < maxSurveys; count++) {
    if (count > 0) await delay(environment, surveyPauseMs);
    if ([...(await survey.run(configured)).values()].some(isOurs)) return;
  }
  // Without `-i`, `--join` would add a new member.
  const ifMoved =
    bootstrap.id === undefined
      ? `add ${running} to "peers"`
      : `start it with -i ${bootstrap.id} --join ${running}`;
  const problem = `the data belongs to the cluster that runs at ${running}, but the configuration lists none of its nodes. To clone a cluster, restore a backup instead of copying a directory. If this node has moved, ${ifMoved}`;
  throw new ConfigError(dataDir, 0, problem);
}

/**
 * A node's ID selects its subdirectory. If the nodes of a config file are renumbered, each finds an empty one, and
 * together they would bootstrap a new cluster beside the data.
 * @throws StorageError WRONG_NODE
 */
export async function checkNotRenumbered(config: DirectoryConfig, id: number): Promise<void> {
  const { bootstrap, dataDir, fs, rules } = config;
  const addresses = canonicalize(bootstrap.addresses);
  for (const sibling of findNodeIds(await listIfExists(fs, dataDir))) {
    const directory = path.join(dataDir, `node${sibling}`);
    const members = (await rules.readIdentity(directory, fs))?.members;
    const owner = members ? findMember(members, sibling) : undefined;
    if (owner === undefined || !isAt(owner, addresses)) continue;
    const problem = `the node at ${addresses.join(", ")} has its data here as node ${sibling}, but was started as node ${id}, which has none. Restore the numbering in the config file and use -i ${sibling}, or move this directory away to start without its data`;
    throw new StorageError("WRONG_NODE", problem, { file: directory });
  }
}

/** Also removes duplicates. */
function canonicalize(addresses: readonly string[]): string[] {
  const parsed = addresses.flatMap((text) => parseAddress(text) ?? []);
  return [...new Set(parsed.map(({ host, port }) => canonicalAddress(host, port)))];
}
