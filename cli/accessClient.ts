/** Client of the `Access` service, used by the commands that manage users and roles. */

import { getInternals, listNodes } from "../clerk/clerk.js";
import { callMethod } from "../clerk/clusterMembers.js";
import { assertLoopback } from "../clerk/connection/login.js";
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

const lockoutWarning = `warning: there is no user root, so clients with the shared secret and an embedded node's Clerk are now denied unless they log in. To restore their access, run "npx mprpc-raft user set root --admin" as an administrator, with --login or KV_USER and KV_PASSWORD\n`;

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
    const list = () => callMethod(calls, AccessMethods.List, {}, {}, false);
    return use({
      async change(request) {
        if (request.add_secret !== undefined && !isEncrypted && !isDirectory(nodes))
          assertLoopback(listNodes(nodes));
        // List first, because the change may lock this client out.
        const before = secret !== undefined || isDirectory(nodes) ? await list() : undefined;
        await callMethod(calls, AccessMethods.Change, request);
        if (before && locksOutRoot(before, request)) terminal.writeErr(lockoutWarning);
      },
      list,
    });
  });
}

function locksOutRoot(before: mprpc.access.v1.Document, change: ChangeRequest): boolean {
  if (hasAdmin(before)) return change.remove_user === "root";
  const users = [...before.users, change.set_user ?? {}];
  const roles = [...before.roles, change.set_role ?? {}];
  return hasAdmin({ users, roles }) && !users.some(({ name }) => name === "root");
}

function hasAdmin({ users, roles }: mprpc.access.v1.Document.$Properties): boolean {
  const isAdminRole = (name: string) => roles!.some((role) => role.name === name && role.admin);
  return users!.some((user) => user.admin || user.roles?.some(isAdminRole));
}
