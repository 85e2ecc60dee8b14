/** The `mprpc-raft server` flags for joining a cluster. */

import type { JoinOptions } from "../../cluster/node/join.js";
import { defaultNodePort } from "../../cluster/options.js";
import {
  formatAddress,
  formatInvalidAddress,
  parseAddress,
  wildcardHosts,
} from "../../lib/address.js";
import type { ServerAddress } from "../../rpc/index.js";
import { parseInteger, UsageError, type Values } from "../commandLine.js";

export const joinFlags = {
  "--join <host:port>": `join the cluster through these comma-separated members, or restart a node that
    has joined. The node becomes a voter once it has caught up. With -i: peer addresses to try in
    addition to those in the config file`,
  "--listen <host:port>": `listen address (default: as in the config file or, with --join, port ${defaultNodePort} on the
    interface that routes to the cluster; restarts keep the previous port). The admin port is 1000
    higher`,
  "--advertise <host:port>":
    "comma-separated addresses to advertise (default: as in the config file, or --listen)",
  "--learner": "join as a non-voting member",
  "--replace <n>": "replace node N, which may be down",
} as const;

/** Returns undefined unless the flags request a join. @param isNew false if `-i` selects a node of the config file. */
export function parseJoinOptions(
  { join, listen, advertise, learner, replace }: Values<typeof joinFlags>,
  isNew: boolean,
): JoinOptions | undefined {
  const seeds = isNew ? parseAddressList("--join", join) : [];
  if (seeds.length === 0) {
    if ((learner ?? replace) !== undefined)
      throw new UsageError("--learner and --replace require --join and can't be used with -i");
    if (isNew && (listen ?? advertise) !== undefined)
      throw new UsageError("--listen and --advertise require --join or -i");
    return undefined;
  }
  if (learner === true && replace !== undefined)
    throw new UsageError(
      "--learner and --replace are mutually exclusive: a replacement inherits its role",
    );
  return {
    seeds,
    ...parseOwnAddress(listen, advertise),
    staysLearner: learner === true,
    replaces: replace === undefined ? undefined : parseInteger("--replace", replace, 0, 1_000_000),
  };
}

export function parseOwnAddress(
  listen?: string,
  advertise?: string,
): Pick<JoinOptions, "listen" | "advertise"> {
  const [own, second] = parseAddressList("--listen", listen);
  if (second !== undefined)
    throw new UsageError("--listen takes one address; 0.0.0.0:PORT listens on all interfaces");
  const advertised = parseAddressList("--advertise", advertise);
  const wildcard = advertised.find(({ host }) => wildcardHosts.includes(host));
  if (wildcard !== undefined)
    throw new UsageError(
      `--advertise: other nodes can't connect to ${wildcard.host}: use a routable address`,
    );
  return {
    listen: own,
    advertise: advertised.map(formatAddress),
  };
}

/** Parses a comma-separated list of addresses. */
export function parseAddressList(flag: string, text = ""): ServerAddress[] {
  return text
    .split(",")
    .filter((part) => part !== "")
    .map((part) => {
      const address = parseAddress(part.trim());
      if (address !== null) return address;
      throw new UsageError(`${flag} expects HOST:PORT, not ${formatInvalidAddress(text)}`);
    });
}
