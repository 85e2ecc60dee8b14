/**
 * Side-effect-free checks that run before irreversible startup steps: joining a cluster, or quarantining the data
 * directory for `--rebuild`.
 */
import { once } from "node:events";
import { createServer, type Server } from "node:net";
import { formatAddress } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { silentLogger } from "../../lib/logger.js";
import { Configuration, getVoterIds } from "../../raft/core/index.js";
import { nodeFs } from "../../lib/nodeFs.js";
import { inspect, membersAfter } from "../backup/inspectDirectory.js";
import type { Application } from "./application.js";
import { NodeSecurity, type NodeSecurityOptions } from "./nodeSecurity.js";
import { readMemberState } from "../identity/quarantine.js";
import type { NodeBootstrap } from "./nodeBootstrap.js";

/**
 * Checks the certificate, and that the node can safely listen on its ports. The admin port is optional, so it is not
 * checked.
 * @returns the IP address on which the node will listen.
 * @throws ConfigError
 */
export async function checkCanServe(
  options: Omit<NodeSecurityOptions, "log">,
  port: number,
  { extraPort }: Pick<Application, "extraPort">,
): Promise<string> {
  const { bootstrap, settings } = options;
  // Suppress warnings here, because the actual startup logs them.
  const security = new NodeSecurity({ ...options, log: silentLogger });
  const address = await security.address();
  const probes: Server[] = [];
  const probe = async (
    host: string,
    wanted: number,
    source: NodeBootstrap["source"],
  ): Promise<void> => {
    try {
      probes.push(createServer((socket) => socket.destroy()).listen(wanted, host));
      await once(probes.at(-1)!, "listening");
    } catch (error) {
      const reason =
        getErrorCode(error) === "EADDRINUSE" ? "port is in use" : getErrorMessage(error);
      const advice = source.name === "--listen" ? "with --listen HOST:PORT" : "in the config file";
      const problem = `can't listen on ${formatAddress(host, wanted)}: ${reason}. Choose another address ${advice}`;
      throw new ConfigError(source.name, source.line, problem, { cause: error });
    }
  };
  try {
    await probe(address, port, bootstrap.source);
    if (extraPort?.isEnabled(settings) === true) {
      const extra = await extraPort.resolve(settings, port, security);
      await probe(extra.host, extra.port, { name: extraPort.setting, line: 0 });
    }
    return address;
  } finally {
    await Promise.all(probes.map((server) => new Promise((done) => server.close(done))));
  }
}

/**
 * Rejects a rebuild if the other voters are not a quorum, because only a leader can send the node its data. The check
 * passes if the voters are unknown.
 * @throws ConfigError
 */
export async function checkHasOtherVoters(
  directory: string,
  bootstrap: NodeBootstrap,
): Promise<void> {
  const inspection = await inspect(nodeFs, directory, { readsSnapshots: false }).catch(() => null);
  const start = inspection?.start ?? null;
  if (start?.hardState.joining === true) return;
  const stored = await readMemberState(directory).catch(() => null);
  const members = start === null ? stored?.members : (membersAfter(start) ?? bootstrap.members);
  if (!members) return;
  const others = members.members.map(({ id }) => id).filter((id) => id !== bootstrap.id);
  if (new Configuration(members).hasQuorum(new Set(others))) return;
  const isAlone = getVoterIds(members).every((id) => id === bootstrap.id);
  const problem = `node ${bootstrap.id} is ${isAlone ? "the only voter" : "needed for a quorum"} according to ${directory}, so no leader could send it the data`;
  const advice = `Start it without --rebuild, or use ${isAlone ? '"npx mprpc-raft restore"' : '"npx mprpc-raft data recover" on the other voter'}. If more voters do exist, move the directory away first`;
  throw new ConfigError("--rebuild", 0, `${problem}. ${advice}`);
}
