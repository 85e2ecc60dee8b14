/**
 * Proves that the thread that renews a lease is dead. Before its first grant, the thread listens on a socket in `dataDir`.
 * The socket's name contains a random prefix, with which all of the thread's lease IDs begin.
 *
 * The proof is ECONNREFUSED from that very socket. The kernel accepts connections even while a process is paused.
 * However, it also returns that error for a copy of the socket file, which would make a live thread look dead. The name
 * therefore also contains a hash of the device and the inode, which no other file can have while the thread listens.
 */

import { createHash } from "node:crypto";
import { lstatSync, renameSync, rmSync } from "node:fs";
import { createServer, type Server, type Socket } from "node:net";
import { join } from "node:path";
import { inBackground } from "../lib/background.js";
import { getErrorCode } from "../lib/errors.js";
import { connectToHolder, withShortPath } from "../lib/files/dirLock.js";
import { checkStoreUser } from "../lib/files/storeUser.js";
import { isRunning } from "../lib/platform.js";

/** `holder.<pid>.<prefix>.<hash of the inode>~`, with a tilde for the reason given in dirLock.ts. */
const holderName = /^holder\.(\d+)\.([0-9a-f]{10})\.([0-9a-f]{8})~$/;
/** A lease ID consists of the prefix and a counter. */
const prefixBytes = 5;
const counterBytes = 3;
const maxLeasesPerSocket = 256 ** counterBytes;

export class LeaseHolder {
  readonly #dataDir: string;
  readonly #servers = new Map<string, Server>();
  readonly #connections = new Set<Socket>();
  #prefix = "";
  #idsLeft = 0;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
  }

  /** See `ClerkSettings.chooseLeaseId`. Without a socket, the lease keeps its random ID and outlives the thread by its TTL. */
  readonly chooseLeaseId = (randomId: Uint8Array): Uint8Array => {
    const id = Buffer.alloc(prefixBytes + counterBytes);
    if (this.#idsLeft === 0) inBackground(() => this.#listen(getPrefix(randomId)));
    if (this.#idsLeft === 0) return randomId;
    id.write(this.#prefix, "hex");
    id.writeUIntBE(--this.#idsLeft, prefixBytes, counterBytes);
    return id;
  };

  /** Deletes each socket file before it stops listening. ECONNREFUSED would make this live thread look dead. */
  close(): void {
    for (const [path, server] of this.#servers) {
      deleteSocket(path);
      server.close();
    }
    for (const socket of this.#connections) socket.destroy();
  }

  /** The end of this connection tells the node when to probe again, so that it need not poll. */
  #keepOpen(socket: Socket): void {
    this.#connections.add(socket.unref());
    socket.on("error", () => {}).on("close", () => this.#connections.delete(socket));
  }

  /** Takes effect synchronously, so that the grant keeps its place among the Clerk's writes. */
  #listen(prefix: string): void {
    if (!["linux", "darwin"].includes(process.platform)) return;
    const server = createServer((it) => this.#keepOpen(it)).on("error", () => {});
    withShortPath(this.#dataDir, process.platform, async (short) => {
      checkStoreUser(this.#dataDir);
      const name = `holder.${process.pid}.${prefix}`;
      const bound = join(short, `${name}~`);
      if (!server.listen({ path: bound, exclusive: true }).unref().listening)
        throw new Error(`failed to listen on ${bound}`);
      // Node.js deletes the bound path when the thread exits normally. Rename the socket so that it stays, because the
      // node needs ECONNREFUSED as proof of the exit.
      const path = join(this.#dataDir, `${name}.${hashInode(bound)}~`);
      renameSync(bound, path);
      this.#servers.set(path, server);
      this.#prefix = prefix;
      this.#idsLeft = maxLeasesPerSocket;
    }).catch(() => this.#prefix === prefix || server.close());
  }
}

export function getPrefix(leaseId: Uint8Array): string {
  return Buffer.from(leaseId).toString("hex", 0, prefixBytes);
}

/** Returns undefined unless `name` is that of a holder's socket. */
export function parsePrefix(name: string): string | undefined {
  return holderName.exec(name)?.[2];
}

/**
 * Connects to a holder, and resolves when the attempt fails or the connection ends.
 * @returns "unknown" if another attempt may tell more, and "unprovable" if none will.
 */
export async function probeHolder(
  dataDir: string,
  name: string,
  onAlive: () => void,
  system = process.platform,
): Promise<"dead" | "unknown" | "unprovable"> {
  const [, pid, , hash] = holderName.exec(name)!;
  const isOriginal = (): boolean => hashInode(join(dataDir, name)) === hash;
  if (!isOriginal()) return "unprovable";
  const code = await new Promise<string>((resolve) =>
    connectToHolder(dataDir, name)
      .on("connect", onAlive)
      .on("error", (error) => resolve(getErrorCode(error)))
      .on("close", () => resolve("")),
  );
  if (code === "EACCES" || !isOriginal()) return "unprovable";
  // macOS also returns ECONNREFUSED if the backlog is full. It has no PID namespaces, so the PID settles the question.
  return code === "ECONNREFUSED" && (system === "linux" || !isRunning(Number(pid)))
    ? "dead"
    : "unknown";
}

export function deleteSocket(path: string): void {
  try {
    rmSync(path);
  } catch {
    // If the file still exists, the node finds it again.
  }
}

function hashInode(path: string): string | undefined {
  const status = lstatSync(path, { bigint: true, throwIfNoEntry: false });
  if (status === undefined) return undefined;
  return createHash("sha256").update(`${status.dev}:${status.ino}`).digest("hex").slice(0, 8);
}
