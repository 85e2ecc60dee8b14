/** Client of the `Access` service, used by the commands that manage users and roles. */

import { getInternals, listNodes } from "../clerk/clerk.js";
import { callMethod } from "../clerk/clusterMembers.js";
import { assertLoopback } from "../clerk/login.js";
import { AccessMethods, type mprpc } from "../proto/index.js";
import type { Terminal } from "./commandLine.js";
import {
  findConfigFile,
  loadSecurity,
  withClerk,
  type ClusterValues,
  isDirectory,
} from "./openClerk.js";

export type ChangeRequest = mprpc.access.v1.ChangeRequest.$Properties;

export interface AccessClient {
  change(request: ChangeRequest): Promise<void>;
  list(): Promise<mprpc.access.v1.Document>;
}

export async function withAccess<T>(
  values: ClusterValues,
  terminal: Terminal,
  use: (access: AccessClient) => Promise<T>,
): Promise<T> {
  const { tls, secret } = await loadSecurity(values, terminal.env);
  const nodes = findConfigFile(values, terminal.env);
  const isEncrypted = (tls ?? secret) !== undefined;
  // Without encryption, don't discover other members: a new password could be sent to another machine in plaintext.
  return withClerk(values, terminal, { discover: isEncrypted }, (clerk) => {
    const { calls } = getInternals(clerk);
    return use({
      async change(request) {
        if (request.add_secret !== undefined && !isEncrypted && !isDirectory(nodes))
          assertLoopback(listNodes(nodes));
        await callMethod(calls, AccessMethods.Change, request);
      },
      list: () => callMethod(calls, AccessMethods.List, {}, {}, false),
    });
  });
}
