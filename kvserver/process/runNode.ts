import path from "node:path";
import pino from "pino";
import { ConfigError, MprpcConfig, type Logger } from "../../config/index.js";
import { messageOf } from "../../lib/errors.js";
import { readSettings, type Settings } from "../settings.js";
import { FollowedFile } from "./followedFile.js";
import { ClusterKey, isMissing } from "../../raft/transport/clusterKey.js";
import { exitCodes } from "../../lib/commandLine.js";
import type { ServerAddress } from "../../rpc/client/dial.js";
import { joinCluster, type JoinOptions } from "./join.js";
import { placeIn, type Place } from "./place.js";
import { checkCanServe, checkHasOtherVoters } from "./preflight.js";
import { mustBeUnused } from "./setAside.js";
import { StateDiffersError } from "../service/stateChecks.js";
import { storageExitCode } from "./storageExitCode.js";
import { describeNode, KvNode, type NewNode, type NodeConfig } from "./node.js";
import { packageVersion } from "../../lib/version.js";

export const logLevels = ["trace", "debug", "info", "warn", "error", "fatal", "silent"] as const;
export type LogLevel = (typeof logLevels)[number];

/** For `readSettings`, when all settings come from flags and the environment. */
export const noConfigFile = { fileName: "", options: new Map() };

/** What the flags and the environment say about the nodes to run. */
export interface RunArguments {
  /** Empty for a node that joins without one. */
  readonly configPath: string;
  /** The one node to run in this process; null: all nodes, each in its own process. */
  readonly nodeId: number | null;
  /** Addresses of members, beside those of the node list. */
  readonly seeds: readonly ServerAddress[];
  /** Join a cluster that runs; undefined: run nodes of the node list. */
  readonly join: JoinOptions | undefined;
  /** Write a list of this many nodes first; null: the list exists. */
  readonly newNodes: number | null;
  readonly newNode: NewNode;
  /** Holds a directory for each node. */
  readonly dataDir: string;
  /** The secret of the cluster: see `ClusterKey`. */
  readonly clusterKeyFile: string;
  /**
   * The folder that `mprpc cert` has made for the node `nodeId`, or the one with the folders of all nodes.
   * Undefined: no certificates.
   */
  readonly certs: string | undefined;
  /** Stop when the process that started this one has ended. */
  readonly stopWithParent: boolean;
  readonly logLevel: LogLevel;
  /** Settings by key. They override the environment and the node list: see `readSettings`. */
  readonly settings: ReadonlyMap<string, string>;
}

/**
 * Runs the node `id` of the node list in this process until `stop` is called on what it returns, or until it fails.
 * @throws ConfigError, StorageError or RpcError when it can't start.
 */
export async function runNode(args: RunArguments, id: number): Promise<RunningNode> {
  const nodeList = MprpcConfig.loadFile(args.configPath);
  nodeList.mustHave(id);
  const { clusterKeyFile, seeds } = args;
  const settings = readSettings(nodeList, process.env, args.settings);
  // Other nodes can join a cluster of one node later.
  if (nodeList.nodes.length === 1) await ClusterKey.loadOrCreate(clusterKeyFile);
  const log = makeLogger(args.logLevel);
  for (const warning of nodeList.warnings) log.warn({}, warning);
  const place = placeIn(nodeList, id);
  const keyFile = await FollowedFile.open(clusterKeyFile, loadClusterKey);
  return start(args, settings, log, keyFile, { ...place, seeds: [...seeds, ...place.seeds] });
}

/** As `runNode`, for a node that joins a cluster, or has joined it before. */
export async function runJoiningNode(
  args: RunArguments,
  options: JoinOptions,
): Promise<RunningNode> {
  const { configPath, certs, dataDir } = args;
  const config = configPath === "" ? noConfigFile : MprpcConfig.loadFile(configPath);
  const settings = readSettings(config, process.env, args.settings);
  const log = makeLogger(args.logLevel);
  const keyFile = await FollowedFile.open(args.clusterKeyFile, loadClusterKey);
  const context = {
    dataDir,
    key: keyFile.content,
    certs,
    settings,
    version: packageVersion(),
    log,
  };
  const { place, storageId, newNode } = await joinCluster(options, context);
  // A node that has yet to join has nothing to rebuild.
  const isRebuilt = args.newNode === "rebuild" && newNode === "join";
  const how = { ...args, newNode: isRebuilt ? args.newNode : newNode };
  return start(how, settings, log, keyFile, place, storageId);
}

async function start(
  { dataDir, newNode, certs }: RunArguments,
  settings: Settings,
  log: Logger,
  keyFile: FollowedFile<ClusterKey>,
  place: Place,
  storageId?: Uint8Array,
): Promise<RunningNode> {
  const config: NodeConfig = {
    place,
    dataDir,
    newNode,
    storageId,
    clusterKey: () => keyFile.content,
    certs,
    settings,
    log,
    // Audit lines are written regardless of the configured log level.
    audit: makeLogger("info"),
    version: packageVersion(),
  };
  if (newNode === "rebuild") {
    const directory = path.join(dataDir, `node${place.id}`);
    await mustBeUnused(directory);
    await checkCanServe(config, place.port);
    await checkHasOtherVoters(directory, place);
  }
  const running = new RunningNode(await KvNode.start(config), config);
  log.info({ pid: process.pid }, `${describeNode(place)} serves`);
  running.follow(keyFile, (key, before) => {
    if (!key.includes(before)) running.reconnect();
  });
  return running;
}

/** @throws ConfigError that says how to get a key when there is none. */
async function loadClusterKey(file: string): Promise<ClusterKey> {
  try {
    return await ClusterKey.load(file);
  } catch (error) {
    if (!isMissing(error)) throw error;
    const command = `npx mprpc server --create-cluster-key ${file}`;
    const advice = `copy this file from another machine of the cluster; for a new cluster, create it on one machine with: ${command}`;
    throw new ConfigError(file, 0, `there is no cluster key; ${advice}`, { cause: error });
  }
}

/** The time between two checks of the cluster key file. */
const followMs = 1_000;

export class RunningNode {
  /** Resolves with the exit code of the process. */
  readonly ended: Promise<number>;
  readonly #config: NodeConfig;
  readonly #id: number;
  readonly #log: Logger;
  #node: KvNode;
  #isStopping = false;
  #wasRebuilt = false;

  constructor(node: KvNode, config: NodeConfig) {
    this.#node = node;
    this.#config = config;
    this.#id = config.place.id;
    this.#log = config.log;
    this.ended = new Promise((resolve) => {
      this.#end = resolve;
    });
    this.#watch(node);
  }

  /** Makes connections to other nodes anew. */
  reconnect(): void {
    this.#node.reconnect();
  }

  #watch(node: KvNode): void {
    node.onFailure = (error) => {
      if (error instanceof StateDiffersError && !this.#wasRebuilt && !this.#isStopping)
        void this.#rebuild(error);
      else this.#failed(error);
    };
  }

  /**
   * Has the same effect as a start with `--rebuild`. A node that needs this twice has a lasting fault, such as bad
   * memory, so it stops instead, before old data directories fill the disk.
   */
  async #rebuild(cause: StateDiffersError): Promise<void> {
    this.#wasRebuilt = true;
    this.#complain(`rebuilds itself from the others: ${cause.message}`);
    try {
      await this.#node.stop();
      if (this.#isStopping) return;
      this.#node = await KvNode.start({ ...this.#config, newNode: "rebuild" });
      this.#watch(this.#node);
      if (this.#isStopping) this.stop();
    } catch (error) {
      this.#failed(error as Error);
    }
  }

  #failed(error: Error): void {
    this.#complain(`stopped: ${error.message}`);
    this.#end(storageExitCode(error, exitCodes.broken));
  }

  /** Looks once a second whether `file` has changed, and then gives its content to `changed`. */
  follow<T>(file: FollowedFile<T>, changed: (content: T, before: T) => void): void {
    const look = async (): Promise<void> => {
      const before = file.content;
      try {
        if (!(await file.refresh())) return;
        this.#log.info({}, `read ${file.path} again, because it has changed`);
        changed(file.content, before);
      } catch (error) {
        this.#log.error({}, `${messageOf(error)}; the old content stays in use`);
      }
    };
    // A check starts only after the previous one has ended. So a hanging disk blocks at most one thread of the pool
    // that also syncs the log.
    const lookAgain = (): void => {
      setTimeout(() => void look().then(lookAgain), followMs).unref();
    };
    lookAgain();
  }

  /** Hands leadership over and closes everything; then `ended` resolves. */
  readonly stop = (): void => {
    this.#isStopping = true;
    this.#log.info({}, `node ${this.#id} is stopping`);
    this.#node.stop().then(
      () => this.#end(0),
      (error: unknown) => {
        this.#complain(`did not stop cleanly: ${messageOf(error)}`);
        this.#end(storageExitCode(error));
      },
    );
  };

  #end: (code: number) => void = () => {};

  #complain(what: string): void {
    process.stderr.write(`node ${this.#id} ${what}\n`);
  }
}

function makeLogger(level: string): Logger {
  return pino({ level, base: null }, logOutput());
}

/** Writes synchronously, so that no line is lost when the process is killed. */
function logOutput(): pino.DestinationStream {
  const open = (): pino.DestinationStream => {
    const stdout = pino.destination({ dest: 1, sync: true });
    // A write fails when the disk with the log file is full, and an error without a listener would end the node. The
    // listener opens a new destination, because the old one would keep every unwritten line in memory.
    return stdout.on("error", () => (output = open()));
  };
  let output = open();
  return { write: (line) => output.write(line) };
}
