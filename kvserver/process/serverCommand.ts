/** `mprpc server`: runs one node in this process, or each node of a list in its own. */
import { existsSync } from "node:fs";
import path from "node:path";
import { fileURLToPath } from "node:url";
import { MprpcConfig, type NodeAddress } from "../../config/mprpcConfig.js";
import {
  checkOperands,
  exitCodes,
  parseInteger,
  stopSignals,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "../../lib/commandLine.js";
import { ConfigError } from "../../lib/configError.js";
import { packageVersion } from "../../lib/version.js";
import { kvServerRpc_Stub } from "../../proto/index.js";
import { ClusterKey } from "../../raft/transport/clusterKey.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { clientTlsOf } from "../../rpc/tls/tlsFolder.js";
import { defaultNodePort } from "../options.js";
import { describeSettings, readSettings } from "../settings.js";
import { writeConfigWithFreePorts } from "./freeNodeList.js";
import { launch, type LaunchedStatus, type SignalSource } from "./launcher.js";
import type { NewNode } from "./node.js";
import { ScriptSignals, stopWhenParentDies } from "./parentWatch.js";
import { addressesOf, joinFlags, joinOptionsOf } from "./joinFlags.js";
import {
  logLevels,
  noConfigFile,
  runJoiningNode,
  runNode,
  type LogLevel,
  type RunArguments,
  type RunningNode,
} from "./runNode.js";
import { storageExitCode } from "./storageExitCode.js";

const help = `Usage: mprpc server -f FILE [-i N | -n N] [options]
       mprpc server --join HOST:PORT [options]

Runs a replicated key-value store on the nodes of a node list. Without -i it
runs every node of the list, each in a process of its own, until Ctrl-C.
With --join it adds a new node to a cluster that runs.

  -f, --file FILE    the node list
  -i, --id N         run node N alone, in this process
  -n, --nodes N      write a list of N nodes on free local ports to FILE, which
                     must not exist yet, and run them
  --new-cluster      the whole cluster is new: nodes without data vote at once,
                     without asking all others first
  --rebuild          set the node's data aside, and get all of it from the
                     others; needs -i or --join, and all other nodes running
  --join HOST:PORT   add a node to the cluster that has a member at this
                     address, or start this node again; several with commas. The
                     node gets all data, and then votes. With -i: where to look
                     for the others, beside the node list
  --listen HOST:PORT where a node that joins listens (default: port ${defaultNodePort}, at
                     the address by which it reaches the others; later starts
                     keep the last port). Its admin port is 1000 higher
  --advertise HOST:PORT
                     where others reach it, if not there; several with commas
  --learner          it never votes: it only has all data
  --replace N        it takes the place of node N, which may be down
  --data-dir DIR     where the nodes keep their data (default ./data)
  --cluster-key FILE the secret by which the nodes know each other: the same
                     file on each machine (default cluster.key in the data
                     directory); without -i it is created when it is missing
  --certs DIR        the node's folder from "mprpc cert node"; without -i and
                     --join the folder that holds those of all nodes
  --create-cluster-key FILE
                     create such a file, and do nothing else
  --stop-with-parent stop when the process that started this one has ended; for
                     scripts of a package.json, after "exec"
  --log-level LEVEL  ${logLevels.join(", ")}
                     (default info)
  --set KEY=VALUE    override a setting of the node list; may be repeated
  -h, --help
  -v, --version

The environment variables KV_DATA_DIR, KV_CLUSTER_KEY, KV_CERTS and
KV_LOG_LEVEL stand for the options of the same name.

Settings are lines KEY=VALUE of the node list. The environment variable
KV_HEARTBEAT_MS beats the line heartbeatMs=..., and --set beats both.

${describeSettings()}
Exit codes: 0 stopped by SIGTERM or Ctrl-C; 2 wrong usage; 65 the data is
damaged or missing; 70 an error in the program; 73 the disk is full; 74 the disk
failed; 77 the data directory is in use or belongs to another node; 78 the node
was removed from the cluster; 1 anything else.
`;

const flags = {
  file: { type: "string", short: "f" },
  id: { type: "string", short: "i" },
  nodes: { type: "string", short: "n" },
  "data-dir": { type: "string" },
  "cluster-key": { type: "string" },
  certs: { type: "string" },
  "create-cluster-key": { type: "string" },
  ...joinFlags,
  "new-cluster": { type: "boolean" },
  rebuild: { type: "boolean" },
  "stop-with-parent": { type: "boolean" },
  "log-level": { type: "string" },
  set: { type: "string", multiple: true, default: [] as string[] },
  version: { type: "boolean", short: "v" },
} as const;
type ServerFlags = Values<typeof flags>;

export const command: Command<typeof flags> = {
  help,
  flags,
  isServer: true,
  exitCodeOf: storageExitCode,
  async run(values, operands, terminal) {
    checkOperands("server", [], operands);
    if (values.version === true) {
      await terminal.writeOut(`${packageVersion()}\n`);
      return exitCodes.done;
    }
    const newKey = values["create-cluster-key"];
    if (newKey !== undefined) {
      await ClusterKey.create(newKey);
      await terminal.writeOut(`Created ${newKey}: copy it to each machine of the cluster\n`);
      return exitCodes.done;
    }
    const args = runArguments(values, terminal.env);
    const { join, nodeId } = args;
    if (join !== undefined) return runOne(args, () => runJoiningNode(args, join));
    if (args.newNodes !== null) {
      // Validate first: the corrected command would fail because the file exists.
      readSettings(noConfigFile, terminal.env, args.settings);
      await writeConfigWithFreePorts(args.configPath, args.newNodes);
    }
    return nodeId === null ? runAll(args, terminal) : runOne(args, () => runNode(args, nodeId));
  },
};

async function runOne(args: RunArguments, start: () => Promise<RunningNode>): Promise<number> {
  const signals = signalsFor(args);
  // The first process of a container ignores signals without a handler, and a start may take long.
  let stop = endNow;
  for (const signal of stopSignals) signals.on(signal, () => stop());
  const node = await start();
  stop = node.stop;
  stopWhenParentDies(stop);
  return node.ended;
}

function endNow(): void {
  process.exit(exitCodes.done);
}

async function runAll(args: RunArguments, terminal: Terminal): Promise<number> {
  const nodeList = MprpcConfig.loadFile(args.configPath);
  readSettings(nodeList, terminal.env, args.settings);
  if (args.certs !== undefined) checkFolderOfAll(args.certs, nodeList.nodes);
  await ClusterKey.loadOrCreate(args.clusterKeyFile);
  for (const warning of nodeList.warnings) terminal.writeErr(`${warning}\n`);
  const script = fileURLToPath(new URL("../main.js", import.meta.url));
  const { certs, configPath } = args;
  const client = certs === undefined ? "" : ` --certs ${path.join(certs, "me")}`;
  return launch({
    nodes: nodeList.nodes,
    dataDir: args.dataDir,
    script: (id) => [script, ...nodeArguments(args, id)],
    queryStatus: (node) => queryStatus(node, certs && nodeFolder(certs, node.id)),
    signals: signalsFor(args),
    hints: [
      ...(certs === undefined ? [] : [`npx mprpc cert client ${certs} me`]),
      `npx mprpc kv put x 1 -f ${configPath}${client}`,
      `npx mprpc kv get x -f ${configPath}${client}`,
    ],
    print: (line) => void terminal.writeOut(`${line}\n`),
    printError: (line) => terminal.writeErr(`${line}\n`),
  });
}

/** A shell in which `KV_CERTS` names the certificate of a client may start nodes, too. */
function checkFolderOfAll(certs: string, nodes: readonly NodeAddress[]): void {
  const missing = nodes.find(({ id }) => !existsSync(nodeFolder(certs, id)));
  if (missing === undefined) return;
  const cure = `"npx mprpc cert node" creates it. To start the nodes without certificates, unset KV_CERTS and leave out --certs`;
  throw new ConfigError(certs, 0, `there is no folder node${missing.id} in this folder: ${cure}`);
}

/** The folder of one node in the folder of all nodes. */
function nodeFolder(certs: string, id: number): string {
  return path.join(certs, `node${id}`);
}

/** Resolves to undefined when the node does not answer. */
async function queryStatus(
  { host, port }: NodeAddress,
  certs: string | undefined,
): Promise<LaunchedStatus | undefined> {
  const tls = certs === undefined ? {} : { tls: clientTlsOf(certs) };
  const channel = new MprpcChannel({ host, port, ...tls });
  try {
    const status = await new kvServerRpc_Stub(channel).Status({}, { timeoutMs: 1_000 });
    return { role: status.Role, term: status.Term, processId: status.ProcessId };
  } catch {
    return undefined;
  } finally {
    channel.close();
  }
}

function signalsFor({ stopWithParent }: RunArguments): SignalSource {
  return stopWithParent ? new ScriptSignals() : process;
}

/** @throws UsageError */
export function runArguments(values: ServerFlags, env: Terminal["env"]): RunArguments {
  const nodeId = parseNodeId(values.id);
  const join = joinOptionsOf(values, nodeId === null);
  if (values.file === undefined && join === undefined)
    throw new UsageError("-f FILE is missing: name the node list");
  const newNodes = values.nodes === undefined ? null : parseInteger("-n", values.nodes, 1, 100);
  if (nodeId !== null && newNodes !== null)
    throw new UsageError("-i and -n exclude each other: -i runs one node of a list that exists");
  const newNode = newNodeOf(values);
  if (newNode === "rebuild" && nodeId === null && join === undefined)
    throw new UsageError("--rebuild needs -i or --join: only one node at a time can be rebuilt");
  if (join !== undefined && (newNodes !== null || newNode === "newCluster"))
    throw new UsageError(
      "--join adds a node to a cluster that runs: -n and --new-cluster make a new one",
    );
  const certs = values.certs || env["KV_CERTS"] || undefined;
  if (newNodes !== null && certs !== undefined)
    throw new UsageError(
      "-n and --certs exclude each other: certificates are issued for an existing config file. Unset KV_CERTS and leave out --certs",
    );
  const dataDir = dataDirOf(values["data-dir"], env);
  return {
    configPath: values.file ?? "",
    nodeId,
    seeds: addressesOf("--join", values.join),
    join,
    newNodes,
    newNode,
    dataDir,
    clusterKeyFile:
      values["cluster-key"] || env["KV_CLUSTER_KEY"] || path.join(dataDir, "cluster.key"),
    certs,
    stopWithParent: values["stop-with-parent"] === true,
    logLevel: logLevelOf(values["log-level"], env["KV_LOG_LEVEL"]),
    settings: settingsOf(values.set),
  };
}

/** The arguments that make a child process run one node of the same command. */
export function nodeArguments(args: RunArguments, nodeId: number): string[] {
  const settings = [...args.settings].flatMap(([key, value]) => ["--set", `${key}=${value}`]);
  const own = ["-f", args.configPath, "-i", String(nodeId), "--data-dir", args.dataDir];
  const key = ["--cluster-key", args.clusterKeyFile];
  const certs = args.certs === undefined ? [] : ["--certs", nodeFolder(args.certs, nodeId)];
  const newNode = args.newNode === "newCluster" ? ["--new-cluster"] : [];
  return [...own, ...key, ...certs, "--log-level", args.logLevel, ...newNode, ...settings];
}

/** Null without `-i`. */
export function parseNodeId(text: string | undefined): number | null {
  return text === undefined ? null : parseInteger("-i", text, 0, 1_000_000);
}

/** The folder of all nodes. An empty flag or variable counts as missing. */
export function dataDirOf(flag: string | undefined, env: Terminal["env"]): string {
  return flag || env["KV_DATA_DIR"] || "./data";
}

function newNodeOf({ "new-cluster": isNewCluster, rebuild }: ServerFlags): NewNode {
  if (isNewCluster === true && rebuild === true)
    throw new UsageError("--new-cluster and --rebuild exclude each other");
  if (isNewCluster === true) return "newCluster";
  return rebuild === true ? "rebuild" : "join";
}

function logLevelOf(flag: string | undefined, variable: string | undefined): LogLevel {
  const [name, text] =
    flag === undefined ? ["KV_LOG_LEVEL", variable || "info"] : ["--log-level", flag];
  const level = logLevels.find((each) => each === text);
  if (level !== undefined) return level;
  throw new UsageError(`${name} takes one of ${logLevels.join(", ")}, not ${JSON.stringify(text)}`);
}

function settingsOf(texts: readonly string[]): Map<string, string> {
  const settings = new Map<string, string>();
  for (const text of texts) {
    const [, key, value] = /^([^=\s]+)=(.+)$/.exec(text) ?? [];
    if (key === undefined || value === undefined)
      throw new UsageError(`--set takes KEY=VALUE, not ${JSON.stringify(text)}`);
    settings.set(key, value);
  }
  return settings;
}
