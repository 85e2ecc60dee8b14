/** `mprpc-raft server`: runs one node in this process, or every node of a config file as a child process. */

import { existsSync, writeFileSync } from "node:fs";
import path from "node:path";
import { setFlagsFromString } from "node:v8";
import type { StartMode } from "../../cluster/node/nodeStorage.js";
import { getAdminPort, nodeDefaults } from "../../cluster/options.js";
import { MprpcConfig, type NodeAddress, formatConfigFile } from "../../config/mprpcConfig.js";
import { readSettings, type Settings } from "../../kvserver/settings.js";
import { formatAddress, isLoopbackHost, wildcardHosts } from "../../lib/address.js";
import { ConfigError } from "../../lib/configError.js";
import { getErrorCode, getErrorMessage } from "../../lib/errors.js";
import { resolveDataLinks } from "../../lib/files/links.js";
import {
  loadSharedSecret,
  checkCredential,
  getCredentialVariable,
} from "../../lib/files/secretFile.js";
import { freePorts } from "../../lib/freePorts.js";
import { packageVersion } from "../../lib/version.js";
import { Maintenance_Stub } from "../../proto/index.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { checkSecret, createSecretTls } from "../../rpc/tls/sharedSecret.js";
import { createClientTlsOptions } from "../../rpc/tls/tlsDirectory.js";
import { waitForAdminLink } from "../adminLink.js";
import {
  exitCodes,
  formatLocalCommand,
  parseInteger,
  serverStopSignals,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "../commandLine.js";
import { resolvePackageFile } from "../packageFile.js";
import { parseAddressList, joinFlags, parseJoinOptions, parseOwnAddress } from "./joinFlags.js";
import {
  checkLaunchDirectory,
  launch,
  type LaunchedStatus,
  type SignalSource,
} from "./launcher.js";
import { ScriptSignals, stopWhenParentDies } from "./parentWatch.js";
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

const description = `Runs the nodes of a replicated key-value store. Without -i, runs every node in
the config file as a child process until Ctrl-C. With --join, adds a new node
to a running cluster.`;

const notes = `The environment variables KV_DATA_DIR, KV_CERTS and
KV_LOG_LEVEL set the options of the same name.

For the settings, run "npx mprpc-raft docs reference/settings".

Exit codes: 0 stopped by SIGTERM or Ctrl-C; 2 usage error; 65 data is corrupt
or missing; 70 internal error; 73 disk full; 74 disk I/O error; 77 the data
directory is in use or belongs to another node; 78 the node was removed from
the cluster; 1 any other error.`;

const flags = {
  "-f, --file <file>": "the config file",
  "-i, --id <n>": "run only node N, in this process",
  "-n, --nodes <n>":
    "create FILE (which must not exist) with N nodes on free local ports, and run them",
  "--new-cluster": `bootstrap a new cluster once a majority of the nodes are up, instead of all of
    them. Required with a minority of C++ nodes. Never use it once the cluster has held data`,
  "--rebuild": `quarantine the node's data and fetch it from its peers; requires -i or --join,
    and all other nodes to be running`,
  ...joinFlags,
  "--data-dir <dir>": "data directory (default ./data)",
  "--certs <dir>": `the node's directory from "npx mprpc-raft cert"; without -i and --join, the parent
    directory of all nodes' certificates`,
  "--secret-file <file>": `file with a shared secret that encrypts and authenticates all connections,
    instead of --certs (default: the value of KV_SECRET). During a rotation, one
    secret per line: the node presents the first`,
  "--stop-with-parent":
    'stop when the parent process exits; intended for package.json scripts, after "exec"',
  "--log-level <level>": `${logLevels.join(", ")} (default info)`,
  "--set <key=value>": ["override a config file setting", []],
  "-v, --version": "print the version",
} as const;
type ServerFlags = Values<typeof flags>;

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft server",
  description,
  notes,
  flags,
  isServer: true,
  getExitCode: storageExitCode,
  async run(values, _operands, terminal) {
    if (values.version === true) {
      await terminal.writeOut(`${packageVersion()}\n`);
      return exitCodes.done;
    }
    const args = await loadArguments(values, terminal.env);
    const { join, nodeId, newNodes } = args;
    if (join !== undefined) return runOne(args, () => runJoiningNode(args, join));
    if (nodeId !== null) return runOne(args, () => runNode(args, nodeId));
    if (newNodes !== null) await createConfigFile(args, newNodes, terminal.env);
    return runAll(args, terminal);
  },
};

/** Completes `runArguments` with what needs the file system: the secret, and the real path of the data directory. */
async function loadArguments(values: ServerFlags, env: Terminal["env"]): Promise<RunArguments> {
  const parsed = runArguments(values, env);
  const secret = await loadSharedSecret(parsed.secretFile, env);
  return {
    ...parsed,
    dataDir: resolveDataLinks(parsed.dataDir),
    secret: secret === undefined ? undefined : checkSecret(secret),
  };
}

/** For `-n`. Validates first; otherwise rerunning the corrected command would fail because the file exists. */
async function createConfigFile(args: RunArguments, count: number, env: Terminal["env"]) {
  readSettings(noConfigFile, env, args.settings);
  await checkLaunchDirectory(args.dataDir, []);
  await writeConfigWithFreePorts(args.configPath, count);
}

const exitNow = (): void => process.exit(exitCodes.done);

async function runOne(args: RunArguments, start: () => Promise<RunningNode>): Promise<number> {
  const signals = signalsFor(args);
  // Install handlers before the possibly slow startup, because PID 1 in a container ignores unhandled signals.
  let stop = exitNow;
  for (const signal of serverStopSignals) signals.on(signal, () => stop());
  // V8 starts a major collection once the heap and new buffers outgrow the live heap by as little as 10 %. Our heap is
  // small, because the store keeps its data outside of it. Without this flag, large values would therefore trigger a
  // major collection every few requests.
  setFlagsFromString("--heap-growing-percent=300");
  const node = await start();
  stop = node.stop;
  stopWhenParentDies(stop);
  return node.ended;
}

async function runAll(args: RunArguments, terminal: Terminal): Promise<number> {
  const configFile = MprpcConfig.loadFile(args.configPath);
  // Report invalid settings once, instead of once per node.
  const settings = readSettings(configFile, terminal.env, args.settings);
  if (args.certs !== undefined) checkCertsRoot(args.certs, configFile.nodes);
  await checkLaunchDirectory(args.dataDir, configFile.nodes);
  for (const warning of configFile.warnings) terminal.writeErr(`${warning}\n`);
  const script = resolvePackageFile("dist/kvserver/main.js");
  const { certs, secret, secretFile, configPath } = args;
  const root = certs === undefined ? undefined : path.join(certs, "root");
  const client = root ? ["--certs", root] : secretFile ? ["--secret-file", secretFile] : [];
  const formatHint = (...words: string[]): string =>
    formatLocalCommand({ words }, ["-f", configPath, ...client]);
  return launch({
    nodes: configFile.nodes,
    dataDir: args.dataDir,
    script: (id) => [script, ...nodeArguments(args, id)],
    queryStatus: (node) =>
      queryStatus(node, certs && getNodeCertsDirectory(certs, node.id), secret),
    signals: signalsFor(args),
    describeAdminUi: async () => {
      const hasTls = (certs ?? secret) !== undefined;
      const mayHaveLinks = !hasTls && settings.replica.commandCodec !== "boost";
      const links = mayHaveLinks ? await Promise.all(configFile.nodes.map(waitForAdminLink)) : [];
      const found = links.filter((link) => link !== undefined);
      return found.length > 0 ? found : [describeAdminUi(settings, configFile.nodes[0]!, hasTls)];
    },
    hints: [
      ...(root === undefined || existsSync(root)
        ? []
        : [formatLocalCommand({ words: ["cert", "client"], operands: [certs!, "root"] })]),
      formatHint("kv", "put", "x", "1"),
      formatHint("kv", "get", "x"),
      formatHint("status"),
    ],
    print: (line) => void terminal.writeOut(`${line}\n`),
    printError: (line) => terminal.writeErr(`${line}\n`),
  });
}

function describeAdminUi(
  { node, replica }: Settings,
  { port }: NodeAddress,
  hasTls: boolean,
): string {
  const { adminHost, adminPort } = { ...nodeDefaults, ...node };
  if (replica.commandCodec === "boost") return "disabled by commandCodec=boost";
  if (adminPort === 0) return "disabled by adminPort=0";
  const scheme = hasTls && !isLoopbackHost(adminHost) ? "https" : "http";
  const host = wildcardHosts.includes(adminHost) ? "127.0.0.1" : adminHost;
  return `${scheme}://${formatAddress({ host, port: getAdminPort(adminPort, port) })}/`;
}

/** Catches the case where `KV_CERTS` points to a client certificate instead of the parent directory of all nodes. */
function checkCertsRoot(certs: string, nodes: readonly NodeAddress[]): void {
  const missing = nodes.find(({ id }) => !existsSync(getNodeCertsDirectory(certs, id)));
  if (missing === undefined) return;
  const advice = `create it with "npx mprpc-raft cert node". To start the nodes without certificates, unset KV_CERTS and omit --certs`;
  throw new ConfigError(certs, 0, `subdirectory node${missing.id} is missing: ${advice}`);
}

/** Returns a node's subdirectory of the certificate directory. */
function getNodeCertsDirectory(certs: string, id: number): string {
  return path.join(certs, `node${id}`);
}

/** Rejects if the node does not respond. */
async function queryStatus(
  { host, port }: NodeAddress,
  certs: string | undefined,
  secret: RunArguments["secret"],
): Promise<LaunchedStatus> {
  const tls = certs ? createClientTlsOptions(certs) : secret && createSecretTls(secret).client;
  const channel = new MprpcChannel({ host, port, ...(tls && { tls }) });
  try {
    return await new Maintenance_Stub(channel).Status({}, { timeoutMs: 1_000 });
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
  const join = parseJoinOptions(values, nodeId === null);
  if (values.file === undefined && join === undefined)
    throw new UsageError("missing required option -f FILE (config file)");
  const newNodes = values.nodes === undefined ? null : parseInteger("-n", values.nodes, 1, 100);
  if (nodeId !== null && newNodes !== null)
    throw new UsageError(
      "-i and -n are mutually exclusive: -i runs one node of an existing config file",
    );
  const newNode = parseStartMode(values);
  if (newNode === "rebuild" && nodeId === null && join === undefined)
    throw new UsageError("--rebuild requires -i or --join: only one node can be rebuilt at a time");
  if (join !== undefined && (newNodes !== null || newNode === "newCluster"))
    throw new UsageError(
      "--join adds a node to a running cluster, but -n and --new-cluster create a new one",
    );
  const certs = checkCredential("--certs", values.certs) ?? getCredentialVariable(env, "KV_CERTS");
  if (newNodes !== null && certs !== undefined)
    throw new UsageError(
      "-n and --certs are mutually exclusive: certificates are issued for an existing config file. Unset KV_CERTS and omit --certs",
    );
  const { secretFile } = values;
  if ((secretFile || env["KV_SECRET"]) && certs)
    throw new UsageError("--secret-file (KV_SECRET) can't be combined with --certs (KV_CERTS)");
  const dataDir = resolveDataDir(values.dataDir, env);
  return {
    configPath: values.file ?? "",
    nodeId,
    seeds: parseAddressList("--join", values.join),
    join,
    ...parseOwnAddress(values.listen, values.advertise),
    newNodes,
    newNode,
    dataDir,
    certs,
    secretFile,
    // npx passes signals only to the shell that runs the command, so under npx, stop when that shell exits.
    stopWithParent:
      values.stopWithParent ?? /^"?mprpc-raft"?$/.test(env["npm_lifecycle_script"] ?? ""),
    logLevel: parseLogLevel(values.logLevel, env["KV_LOG_LEVEL"]),
    settings: parseSettingFlags(values.set),
  };
}

/** Builds the command line for the child process that runs one node. */
export function nodeArguments(args: RunArguments, nodeId: number): string[] {
  const settings = [...args.settings].flatMap(([key, value]) => ["--set", `${key}=${value}`]);
  const own = ["-f", args.configPath, "-i", String(nodeId), "--data-dir", args.dataDir];
  // The child inherits KV_SECRET: a secret must never appear in a command line.
  const secret = args.secretFile === undefined ? [] : ["--secret-file", args.secretFile];
  const certs =
    args.certs === undefined ? [] : ["--certs", getNodeCertsDirectory(args.certs, nodeId)];
  const newNode = args.newNode === "newCluster" ? ["--new-cluster"] : [];
  return [...own, ...secret, ...certs, "--log-level", args.logLevel, ...newNode, ...settings];
}

/** Returns null if `-i` was not specified. */
export function parseNodeId(text: string | undefined): number | null {
  return text === undefined ? null : parseInteger("-i", text, 0, 1_000_000);
}

/** Returns the parent data directory. An empty flag or variable is treated as unset. */
export function resolveDataDir(flag: string | undefined, env: Terminal["env"]): string {
  return flag || env["KV_DATA_DIR"] || "./data";
}

function parseStartMode({ newCluster: isNewCluster, rebuild }: ServerFlags): StartMode {
  if (isNewCluster === true && rebuild === true)
    throw new UsageError("--new-cluster and --rebuild are mutually exclusive");
  if (isNewCluster === true) return "newCluster";
  return rebuild === true ? "rebuild" : "join";
}

function parseLogLevel(flag: string | undefined, variable: string | undefined): LogLevel {
  const [name, text] =
    flag === undefined ? ["KV_LOG_LEVEL", variable || "info"] : ["--log-level", flag];
  const level = logLevels.find((each) => each === text);
  if (level !== undefined) return level;
  throw new UsageError(
    `${name} must be one of ${logLevels.join(", ")}, not ${JSON.stringify(text)}`,
  );
}

function parseSettingFlags(texts: readonly string[]): Map<string, string> {
  const settings = new Map<string, string>();
  for (const text of texts) {
    const [, key, value] = /^([^=\s]+)=(.+)$/.exec(text) ?? [];
    if (key === undefined || value === undefined)
      throw new UsageError(`--set expects KEY=VALUE, not ${JSON.stringify(text)}`);
    settings.set(key, value);
  }
  return settings;
}

/**
 * Writes a config file for `count` local nodes on currently free ports.
 * @throws ConfigError if the file exists or can't be written.
 */
export async function writeConfigWithFreePorts(file: string, count: number): Promise<void> {
  const ports = await freePorts(count);
  const list = formatConfigFile(ports.map((port) => ({ host: "127.0.0.1", port })));
  try {
    // "wx" creates the file exclusively, even if two processes race. The write is synchronous so that a Clerk polling
    // for the file does not read it while it is still empty.
    writeFileSync(file, list, { flag: "wx" });
  } catch (error) {
    const problem =
      getErrorCode(error) === "EEXIST"
        ? "already exists: omit -n to run its nodes, or specify another file"
        : `can't be written: ${getErrorMessage(error)}`;
    throw new ConfigError(file, 0, problem, { cause: error });
  }
}
