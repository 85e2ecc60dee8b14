/** How a command reaches the node in an application's `dataDir`. */

import { once } from "node:events";
import { findApplicationWithoutAddress } from "../cluster/identity/quarantine.js";
import { LocalRoute } from "../embed/localClerk.js";
import { resolveOptions } from "../embed/options.js";
import { connectToOwner, matchesOwner, readOwnerFile } from "../embed/ownerFile.js";
import type { EmbeddedNode } from "../embed/startNode.js";
import { getErrorCode } from "../lib/errors.js";
import { resolveDataLinks } from "../lib/files/links.js";
import { checkStoreUser } from "../lib/files/storeUser.js";
import { printError, type Terminal } from "./commandLine.js";

/** @throws Error if no node is running in `directory`. */
export async function findLocalRoute(directory: string): Promise<LocalRoute> {
  const dataDir = resolveDataLinks(directory);
  if (await isRunning(dataDir)) return new LocalRoute(dataDir);
  throw new Error(
    `no embedded node is running in ${dataDir}: check the path, or start the application. To change a restored copy before its application runs, see "npx mprpc-raft docs backup a-clone-for-staging"`,
  );
}

/**
 * Opens an existing key-value store that has no address. Resolves to undefined for any other directory.
 *
 * The process that currently runs the node may be another command or a script, and may exit first. This command must
 * then be able to take the node over. If that process has its own settings, the store is not opened, because those
 * settings would no longer apply after a takeover.
 */
export async function openStore(
  dataDir: string,
  terminal: Terminal,
): Promise<EmbeddedNode | undefined> {
  if ((await isRunning(dataDir)) && !matchesOwner(resolveOptions({ dataDir }))) return undefined;
  if (!(await hasStoreWithoutAddress(dataDir))) return undefined;
  const { startNode } = await import("../embed/startNode.js");
  const node = await startNode({ dataDir });
  await node.on("error", (error) => printError(terminal, error.message)).ready();
  return node;
}

export async function hasStoreWithoutAddress(dataDir: string): Promise<boolean> {
  try {
    checkStoreUser(dataDir);
  } catch (error) {
    // The store belongs to another user. Root may still attach to its running node, which needs no member file.
    if (await isRunning(dataDir)) return false;
    throw error;
  }
  return (await findApplicationWithoutAddress(dataDir)) === "kv";
}

async function isRunning(dataDir: string): Promise<boolean> {
  try {
    const socket = connectToOwner(dataDir, readOwnerFile(dataDir));
    await once(socket, "connect");
    socket.on("error", () => {}).destroy();
    return true;
  } catch (error) {
    if (["ENOENT", "ECONNREFUSED"].includes(getErrorCode(error))) return false;
    throw error;
  }
}
