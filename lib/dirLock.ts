/**
 * Gives a directory one writer. Node.js has no flock, so the holder listens on a Unix socket in the directory. The kernel
 * accepts connections for exactly as long as the holder exists, even if it is paused or runs in another container.
 *
 * A contender listens on a socket with a new name, and then connects to all the others. Of two contenders, the later one
 * always reaches the earlier one, so they never both win. The proof holds under one kernel: it does not protect a volume
 * that two machines have mounted at once.
 */
import { createHash, randomBytes, randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { chmod, open, readdir, realpath, rm, symlink } from "node:fs/promises";
import { connect, createServer } from "node:net";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { getErrorCode } from "./errors.js";
import { StorageError } from "./storageError.js";

type Release = () => Promise<void>;

/** `lock.<pid>.<random>`. The PID is only for error messages. */
const lockName = /^lock\.(\d+)\.[0-9a-f]+$/;
/** A socket path has at most 103 bytes on macOS and 107 on Linux, of which the name takes up to 30. */
const maxDirectoryBytes = 70;
/** Simultaneous contenders may all lose, so they retry after random delays. */
const maxAttempts = 6;
const maxRetryMs = 50;

/**
 * @returns a function that releases the lock. It is also released when the thread or the process exits.
 * @throws StorageError LOCKED, or a system error if it can't be determined whether a holder exists.
 */
export async function lockDirectory(
  directory: string,
  system = process.platform,
): Promise<Release> {
  if (system === "win32") return lockWithPipe(directory);
  const absolute = resolve(directory);
  for (let attempt = 1; ; attempt++) {
    try {
      return await withShortPath(absolute, system, (short) => contend(absolute, short));
    } catch (error) {
      if (getErrorCode(error) !== "LOCKED" || attempt === maxAttempts) throw error;
    }
    await sleep(randomInt(maxRetryMs));
  }
}

/** @param short another path of `directory`, for socket addresses. */
async function contend(directory: string, short: string): Promise<Release> {
  const own = `lock.${process.pid}.${randomBytes(8).toString("hex")}`;
  const close = await listen(join(short, own));
  const release = async (): Promise<void> => {
    await close();
    await rm(join(directory, own), { force: true });
  };
  try {
    for (const name of await readdir(directory)) {
      const [, pid] = lockName.exec(name) ?? [];
      if (pid === undefined || name === own) continue;
      if (await isListening(join(short, name))) throw lockedError(directory, `process ${pid}`);
      await rm(join(directory, name), { force: true });
    }
    // Between bind and listen, the own socket looked stale, so another contender may have removed it.
    if (!existsSync(join(directory, own))) throw lockedError(directory);
    // The next contender must be able to connect, even if it runs as another user.
    await chmod(join(directory, own), 0o666);
    return release;
  } catch (error) {
    await release();
    throw error;
  }
}

/** Windows has no socket files, but allows only one server per pipe name. */
async function lockWithPipe(directory: string): Promise<Release> {
  const path = (await realpath(directory)).toLowerCase();
  try {
    return await listen(
      `\\\\.\\pipe\\mprpc-raft-${createHash("sha256").update(path).digest("hex")}`,
    );
  } catch (error) {
    throw getErrorCode(error) === "EADDRINUSE" ? lockedError(directory) : error;
  }
}

async function listen(path: string): Promise<Release> {
  const server = createServer((socket) => socket.destroy()).unref();
  // Without `exclusive`, the primary process of `node:cluster` would own the socket.
  await once(server.listen({ path, exclusive: true }), "listening");
  // A failed accept does not affect the lock.
  server.on("error", () => {});
  return () => new Promise((done) => server.close(() => done()));
}

async function isListening(path: string): Promise<boolean> {
  const socket = connect(path);
  try {
    await once(socket, "connect");
    return true;
  } catch (error) {
    const code = getErrorCode(error);
    if (["ECONNREFUSED", "ENOENT", "ENOTSOCK"].includes(code)) return false;
    // The backlog of a paused holder is full, or a contender has just given up.
    if (code === "EAGAIN" || code === "ECONNRESET") return true;
    throw error;
  } finally {
    socket.destroy();
  }
}

/** Node.js would silently truncate a long socket path, and bind somewhere else. */
async function withShortPath<T>(
  directory: string,
  system: string,
  use: (short: string) => Promise<T>,
): Promise<T> {
  if (Buffer.byteLength(directory) <= maxDirectoryBytes) return use(directory);
  // A container may have no writable /tmp.
  if (system === "linux") {
    const handle = await open(directory, "r");
    try {
      return await use(`/proc/self/fd/${handle.fd}`);
    } finally {
      await handle.close();
    }
  }
  const link = `/tmp/mprpc-${randomBytes(8).toString("hex")}`;
  await symlink(directory, link);
  try {
    return await use(link);
  } finally {
    await rm(link);
  }
}

function lockedError(directory: string, holder = "another process"): StorageError {
  return new StorageError("LOCKED", `${directory} is locked by ${holder}`, { file: directory });
}
