/** Client of the `Access` service, used by the commands that manage users and roles. */
import { setTimeout as sleep } from "node:timers/promises";
import { KnownCluster } from "../clerk/calls/knownCluster.js";
import { getPinnedId, listNodes } from "../clerk/clerk.js";
import { assertLoopback, createCredentials, loginTimeoutMs, resolveTls } from "../clerk/login.js";
import { clerkDefaults } from "../clerk/options.js";
import { backoffMs } from "../lib/backoff.js";
import type { AccessDocument } from "../kvserver/state/users/accessDocument.js";
import type { Terminal } from "./commandLine.js";
import { Access_Stub, type mprpc } from "../proto/index.js";
import { MprpcChannel } from "../rpc/mprpcChannel.js";
import {
  canFailOver,
  findConfigFile,
  loadSecurity,
  parseTimeout,
  type ClusterValues,
} from "./openClerk.js";

export type ChangeRequest = mprpc.access.v1.ChangeRequest.$Properties;

export async function withAccess<T>(
  values: ClusterValues,
  { env }: Terminal,
  use: (access: AccessClient) => Promise<T>,
): Promise<T> {
  const file = findConfigFile(values, env);
  const nodes = listNodes(file);
  const settings = await loadSecurity(values, env);
  const { login } = settings;
  const credentials = createCredentials(new KnownCluster(getPinnedId(file)), { login });
  const security = { ...resolveTls(settings, nodes), credentials };
  const channels = nodes.map(({ host, port }) => new MprpcChannel({ ...security, host, port }));
  const { timeoutMs = clerkDefaults.timeoutMs } = parseTimeout(values);
  try {
    return await use(new AccessClient(channels, security.tls !== undefined, timeoutMs));
  } finally {
    for (const channel of channels) channel.close();
  }
}

export class AccessClient {
  readonly #channels: readonly MprpcChannel[];
  readonly #isEncrypted: boolean;
  readonly #until: number;

  constructor(channels: readonly MprpcChannel[], isEncrypted: boolean, timeoutMs: number) {
    this.#channels = channels;
    this.#isEncrypted = isEncrypted;
    this.#until = performance.now() + timeoutMs;
  }

  async change(request: ChangeRequest): Promise<void> {
    if (request.add_secret !== undefined && !this.#isEncrypted) assertLoopback(this.#channels);
    await this.#call((stub, options) => stub.Change(request, options));
  }

  list(): Promise<AccessDocument> {
    return this.#call((stub, options) => stub.List({}, options));
  }

  /** Tries the nodes in round-robin order. Retries are safe because changes are idempotent. */
  async #call<T>(
    call: (stub: Access_Stub, options: { readonly timeoutMs: number }) => Promise<T>,
  ): Promise<T> {
    for (let failures = 0; ; failures++) {
      for (const channel of this.#channels) {
        const leftMs = Math.max(1, this.#until - performance.now());
        try {
          const timeoutMs = Math.min(loginTimeoutMs, leftMs);
          return await call(new Access_Stub(channel), { timeoutMs });
        } catch (error) {
          if (!canFailOver(error) || performance.now() >= this.#until) throw error;
        }
      }
      const { minBackoffMs, maxBackoffMs } = clerkDefaults;
      await sleep(backoffMs(failures, minBackoffMs, maxBackoffMs, Math.random()));
    }
  }
}
