// Fails one call to the operating system, whichever thread makes it. Each new thread loads this file first.
const fs = require("node:fs");
const { syncBuiltinESMExports } = require("node:module");
const net = require("node:net");
const timers = require("node:timers");
const threads = require("node:worker_threads");

if (threads.isMainThread) threads.setEnvironmentData("faults", new SharedArrayBuffer(1024));
const memory = threads.getEnvironmentData("faults");
const countdown = new Int32Array(memory, 0, 1);
const plannedCode = Buffer.from(memory, 4, 12);
const failedCall = Buffer.from(memory, 16);
const readText = (bytes) => bytes.toString().replaceAll("\0", "");

/** Returns an error if this is the call to fail. */
function countCall(syscall, path) {
  if (Atomics.sub(countdown, 0, 1) !== 1) return undefined;
  const code = readText(plannedCode);
  failedCall.write(typeof path === "string" ? `${syscall} ${path}` : syscall);
  return Object.assign(new Error(`${code}: injected, ${syscall}`), { code, syscall });
}

const raise = (error) => {
  throw error;
};

let isNested = false;
function intercept(object, name, syscall, fail = raise) {
  const invoke = (proceed, self, args) => {
    if (isNested) return proceed();
    const error = countCall(syscall, args[0]);
    if (error !== undefined) return fail(error, self, args);
    isNested = true;
    try {
      return proceed();
    } finally {
      isNested = false;
    }
  };
  object[name] = new Proxy(object[name], {
    apply: (real, self, args) => invoke(() => real.apply(self, args), self, args),
    construct: (Real, args) => invoke(() => new Real(...args), undefined, []),
  });
}

const pathCalls = "access chmod lstat mkdir open readdir readFile rename rm stat statfs unlink";
const fileCalls = "fdatasync fstat fsync ftruncate read write writeFile";
for (const name of `${pathCalls} ${fileCalls}`.split(" ")) {
  intercept(fs, `${name}Sync`, name);
  intercept(fs, name, name, (error, _, args) => process.nextTick(args.at(-1), error));
}
intercept(process.memoryUsage, "rss", "rss");
intercept(net.Socket.prototype, "connect", "connect", (error, socket) => socket.destroy(error));
intercept(net.Server.prototype, "listen", "listen", (error, server) => {
  process.nextTick(() => server.emit("error", error));
  return server;
});
threads.Worker = class extends threads.Worker {
  constructor(source, options) {
    super(`require(${JSON.stringify(__filename)});${source}`, options);
  }
};
intercept(threads, "Worker", "thread");
syncBuiltinESMExports();

const intervals = new Map();
const { setInterval: set, clearInterval: clear } = timers;
timers.setInterval = (task, ms) => {
  const timer = set(task, ms);
  intervals.set(timer, task);
  return timer;
};
timers.clearInterval = (timer) => {
  intervals.delete(timer);
  clear(timer);
};
const channel = new threads.BroadcastChannel("intervals");
channel.addEventListener("message", () => intervals.forEach((task) => task()));
channel.unref();

/** Runs the periodic tasks of the other threads now. */
exports.runIntervals = () => channel.postMessage(null);

/** Fails the call at `position` from now, counted from 1. */
exports.arm = (position, code) => {
  failedCall.fill(0);
  plannedCode.fill(0).write(code);
  Atomics.store(countdown, 0, position);
};

/** Returns whether a call has failed. */
exports.disarm = () => Atomics.exchange(countdown, 0, 0) <= 0;

exports.getFailedCall = () => readText(failedCall);
