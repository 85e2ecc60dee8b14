/** The entry point of the worker thread. It runs from dist/cjs, also in tests: `node tools/build.mjs cjs` updates that. */
import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { silentLogger, type Logger } from "../../lib/logger.js";
import {
  encodeError,
  type ApplicationSpec,
  type FromWorker,
  type ToWorker,
  type WorkerData,
} from "../workerMessages.js";
import { createPortSocket } from "../portSocket.js";
import type { EmbeddedApplication } from "./embeddedApplication.js";
import { Instance } from "./instance.js";
import { createMethods } from "./methods.js";

/** Log lines that may wait for a blocked application. Further lines are counted and dropped. */
const maxQueuedLines = 1_000;
/** Time that a failed node gets to hand over leadership and to close its connections. */
const maxStopAfterFailureMs = 2_000;

function post(message: FromWorker): void {
  parentPort!.postMessage(message, []);
}

async function loadApplication(spec: ApplicationSpec): Promise<EmbeddedApplication> {
  if (spec.kind === "kv") return (await import("./embeddedStore.js")).embeddedStore;
  const { CustomApplication, readCustomSettings } = await import("../machine/customApplication.js");
  const application = new CustomApplication(spec);
  return { application, readSettings: readCustomSettings, canRebuild: false };
}

function createLogger(queuedLines: Int32Array): Logger {
  let dropped = 0;
  const send = (
    level: keyof Logger,
    { err, ...fields }: { err?: unknown },
    message: string,
  ): void => {
    Atomics.add(queuedLines, 0, 1);
    post({
      type: "log",
      level,
      fields,
      err: err === undefined ? undefined : encodeError(err),
      message,
    });
  };
  const write = (level: keyof Logger) => (fields: object, message: string) => {
    if (Atomics.load(queuedLines, 0) >= maxQueuedLines) {
      dropped++;
      return;
    }
    if (dropped > 0)
      send("warn", {}, `dropped ${dropped} log lines while the application was busy`);
    dropped = 0;
    send(level, fields, message);
  };
  return { debug: write("debug"), info: write("info"), warn: write("warn"), error: write("error") };
}

function postStopped(error?: unknown): void {
  post({ type: "stopped", error: error === undefined ? undefined : encodeError(error) });
}

async function run({ options, application, queuedLines }: WorkerData): Promise<void> {
  const log = queuedLines === null ? silentLogger : createLogger(queuedLines);
  let failure: Error | undefined;
  const stop = (): Promise<void> =>
    instance.stop().then(
      () => postStopped(failure),
      (error: unknown) => postStopped(failure ?? error),
    );
  const instance = new Instance(options, await loadApplication(application), {
    log,
    onRole: (id, leader) => post({ type: "role", id, leader }),
    onSplitBrain: (error) => post({ type: "splitBrain", error: encodeError(error) }),
    onFailure(cause) {
      if (failure !== undefined) return;
      failure = cause;
      log.error({ err: cause }, `the node has failed: ${cause.message}`);
      void stop();
      void sleep(maxStopAfterFailureMs).then(() => postStopped(cause));
    },
  });
  const methods = createMethods(instance);
  parentPort!.on("message", (message: ToWorker) => {
    if (message.type === "close") void stop();
    else if (message.type === "connect") instance.accept(createPortSocket(message.port));
    else {
      const call = methods[message.method] as (...args: unknown[]) => Promise<unknown>;
      void call(...message.args).then((value) => post({ type: "result", id: message.id, value }));
    }
  });
  await instance.start();
  post({ type: "started" });
}

run(workerData as WorkerData).catch(postStopped);
