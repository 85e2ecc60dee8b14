/** The cluster that a command talks to, and who talks: the flags and environment that all such commands have. */
import { Clerk, type ClerkSettings } from "../clerk/clerk.js";
import { ClerkError } from "../clerk/errors.js";
import type { Member } from "../clerk/calls/members.js";
import { channelSecurity, type Login } from "../clerk/login.js";
import { parseAddress } from "../lib/address.js";
import { exitCodes, parseInteger, UsageError, type Terminal } from "../lib/commandLine.js";
import { readSecretFile } from "../lib/secretFile.js";
import { MprpcChannel, type ChannelOptions } from "../rpc/mprpcChannel.js";

export const clusterFlags = {
  file: { type: "string", short: "f" },
  certs: { type: "string" },
  login: { type: "string" },
  timeout: { type: "string" },
} as const;

export const clusterHelp = `  -f, --file FILE    the node list, or HOST:PORT of at least one node; by
                     default what KV_NODES says
  --certs DIR        the certificates for TLS, as mprpc cert makes them; by
                     default those that KV_CERTS names
  --login FILE       log in as the user in FILE, which has the lines user=NAME
                     and password=..., and which nobody else may read; by
                     default the file that KV_LOGIN names, or KV_USER with
                     KV_PASSWORD`;

const maxLoginFileBytes = 64 * 1024;

export interface ClusterValues {
  readonly file?: string | undefined;
  readonly certs?: string | undefined;
  readonly login?: string | undefined;
  readonly timeout?: string | undefined;
}

/** Undefined without `--timeout`. */
export function timeoutOf({ timeout }: ClusterValues): { readonly timeoutMs?: number } {
  return timeout === undefined
    ? {}
    : { timeoutMs: parseInteger("--timeout", timeout, 1, 1_000_000_000) };
}

/** Runs `use` with a Clerk that is closed afterwards. */
export async function withClerk<T>(
  values: ClusterValues,
  { env }: Terminal,
  settings: ClerkSettings,
  use: (clerk: Clerk) => Promise<T>,
): Promise<T> {
  const nodeList = findConfigFile(values, env);
  const security = { tls: certsOf(values, env), login: await loginOf(values, env) };
  const clerk = new Clerk(nodeList, { ...security, ...settings, ...timeoutOf(values) });
  try {
    return await use(clerk);
  } finally {
    await clerk.close();
  }
}

/** Makes channels to single members, for services that the Clerk does not call. */
export async function channelsTo(
  values: ClusterValues,
  { env }: Terminal,
  options: ChannelOptions = {},
): Promise<(member: Member) => MprpcChannel> {
  const security = { tls: certsOf(values, env), login: await loginOf(values, env) };
  return (member) => {
    const nodes = member.addresses.flatMap((address) => parseAddress(address) ?? []);
    const addresses = (): typeof nodes => nodes;
    return new MprpcChannel({ ...options, ...channelSecurity(security, nodes), addresses });
  };
}

export function findConfigFile({ file }: ClusterValues, env: Terminal["env"]): string {
  const nodeList = file ?? env["KV_NODES"];
  if (nodeList !== undefined && nodeList !== "") return nodeList;
  throw new UsageError("name the node list or a node with -f FILE or in KV_NODES");
}

export function certsOf({ certs }: ClusterValues, env: Terminal["env"]): string | undefined {
  return certs || env["KV_CERTS"] || undefined;
}

export async function loginOf(
  { login }: ClusterValues,
  env: Terminal["env"],
): Promise<Login | undefined> {
  const file = login || env["KV_LOGIN"];
  if (file) return readLogin(file);
  const user = env["KV_USER"];
  const password = env["KV_PASSWORD"];
  if (!user && !password) return undefined;
  if (user && password) return { user, password };
  throw new UsageError("KV_USER and KV_PASSWORD need each other");
}

/** The text of a login file. */
export function formatLogin({ user, password }: Login): string {
  return `user=${user}\npassword=${password}\n`;
}

/** The errors never quote the file. */
async function readLogin(file: string): Promise<Login> {
  const text = await readSecretFile(file, maxLoginFileBytes);
  const valueOf = (name: string): string => {
    const value = new RegExp(`^${name}=(.+?)\\r?$`, "m").exec(text)?.[1];
    if (value !== undefined) return value;
    throw new Error(`${file} has no line "${name}=..."`);
  };
  return { user: valueOf("user"), password: valueOf("password") };
}

/** Tells a write that may have happened from one that did not. */
export function exitCodeOf(error: unknown): number {
  const mayHaveHappened = error instanceof ClerkError && error.mayHaveHappened;
  return mayHaveHappened ? exitCodes.mayHaveHappened : exitCodes.failed;
}
