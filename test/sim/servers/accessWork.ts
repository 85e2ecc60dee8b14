import { ClerkError } from "../../../clerk/clerkError.js";
import type { KvStateMachine } from "../../../kvserver/state/kvStateMachine.js";
import { decodeDocument } from "../../../kvserver/state/users/accessDocument.js";
import { UserPrincipal } from "../../../kvserver/state/users/clients.js";
import { Users } from "../../../kvserver/state/users/users.js";
import { AccessMethods, type mprpc } from "../../../proto/index.js";
import { RpcError, RpcStatus } from "../../../rpc/status.js";
import { callUnary } from "../../../rpc/stub.js";
import type { Prng } from "../../support/prng.js";
import { SimChannel } from "./simChannel.js";
import type { ServerContext, SimServer } from "./simServer.js";

type Change = mprpc.access.v1.ChangeRequest.$Properties;

/** The user that regular clients log in as. It has full read and write access. */
export const ordinaryUser = "client";
export const watchedUser = "watched";
const watchedRole = "watched";
const watchedKey = "watched";
const administrator = new UserPrincipal("root");
const maxPauseMs = 300;

interface Client {
  put(key: string, value: string): Promise<void>;
  get(key: string): Promise<string | undefined>;
}

/** The watched user's permissions on its key. */
interface KeyPermissions {
  readonly read: boolean;
  readonly write: boolean;
}

/**
 * Tests access control: an administrator repeatedly changes the permissions of a user who keeps reading and writing.
 * Each response must match the permissions at some point during the call, and a change must take effect before it is
 * acknowledged.
 */
export class AccessWork {
  readonly #context: ServerContext;
  readonly #endpoint: number;
  /** The clients of the watched user. */
  readonly #clients: readonly Client[];
  readonly #prng: Prng;
  /** Indexed by auth revision. */
  readonly #permissions: KeyPermissions[] = [{ read: true, write: true }];
  /** Maps each change number to the auth revision that it produced. */
  readonly #revisions = new Map<number, number>();
  #changes = 0;
  /** Latest auth revision acknowledged to the administrator. */
  #ackedRevision = 0;
  #isStopped = false;

  constructor(context: ServerContext, endpoint: number, clients: readonly Client[], prng: Prng) {
    this.#context = context;
    this.#endpoint = endpoint;
    this.#clients = clients;
    this.#prng = prng;
  }

  start(): void {
    for (const work of [this.#runAdministrator(), this.#runUser()])
      work.catch((error: unknown) => this.#context.failed(error as Error));
  }

  stop(): void {
    this.#isStopped = true;
  }

  /** Called after a server applies an entry or a snapshot. */
  applied({ access }: KvStateMachine): void {
    if (access.revision < this.#permissions.length) return;
    const document = decodeDocument(access.document);
    const users = new Users(document);
    const user = users.find(watchedUser);
    const range = { key: Buffer.from(watchedKey), end: new Uint8Array(0) };
    this.#permissions[access.revision] = {
      read: !users.isAuthEnabled || user?.read.includes(range) === true,
      write: !users.isAuthEnabled || user?.write.includes(range) === true,
    };
    const prefix = document.roles.find(({ name }) => name === watchedRole)?.grants.at(-1)?.prefix;
    const change = Number(Buffer.from(prefix ?? []).toString());
    if (!this.#revisions.has(change)) this.#revisions.set(change, access.revision);
  }

  // --- the administrator

  async #runAdministrator(): Promise<void> {
    const all = { name: "all", grants: [{ read: true, write: true }] };
    await this.#change({ set_role: all });
    await this.#change({ set_user: { name: ordinaryUser, roles: [all.name] }, before_admin: true });
    await this.#setPermissions([]);
    await this.#change({
      set_user: { name: watchedUser, roles: [watchedRole] },
      before_admin: true,
    });
    const secret = { user: "root", id: Uint8Array.of(1), password: "x".repeat(40), is_token: true };
    await this.#change({ set_user: { name: "root", admin: true }, add_secret: secret });
    while (!this.#isStopped) {
      await this.#pause();
      const permissions = { read: this.#prng.chance(0.5), write: this.#prng.chance(0.5) };
      await this.#setPermissions([{ prefix: Buffer.from(watchedKey), ...permissions }]);
    }
  }

  async #setPermissions(grants: mprpc.access.v1.Grant.$Properties[]): Promise<void> {
    const change = ++this.#changes;
    // Tag the role with the change number, using a dummy grant, so that `applied` can identify the change.
    const number = { prefix: Buffer.from(String(change)) };
    await this.#change({ set_role: { name: watchedRole, grants: [...grants, number] } });
    this.#ackedRevision = Math.max(this.#ackedRevision, this.#revisions.get(change) ?? 0);
  }

  /** Tries each server in turn until one applies the change. */
  async #change(change: Change): Promise<void> {
    for (let at = 0; !this.#isStopped; at++) {
      const members = this.#context.members();
      try {
        await callUnary(
          this.#channelTo(members[at % members.length]!),
          AccessMethods.Change,
          change,
        );
        return;
      } catch (error) {
        if (!(error instanceof RpcError)) throw error;
        await this.#pause();
      }
    }
  }

  #channelTo(server: SimServer): SimChannel {
    const { clock, network } = this.#context;
    return new SimChannel({
      clock,
      network,
      from: this.#endpoint,
      to: server.id,
      listener: (method, request, respond) => server.serve(method, request, respond, administrator),
      inClient: (task) => task(),
      timeoutMs: 1_000,
    });
  }

  // --- the watched user

  async #runUser(): Promise<void> {
    for (let value = 0; !this.#isStopped; value++) {
      await this.#pause();
      const isWrite = this.#prng.chance(0.5);
      const client = this.#prng.pick(this.#clients);
      const from = this.#ackedRevision;
      const isAllowed = await this.#attempt(() =>
        isWrite ? client.put(watchedKey, `watched ${value}`) : client.get(watchedKey),
      );
      const need = isWrite ? "write" : "read";
      const possible = this.#permissions.slice(from).map((permissions) => permissions[need]);
      if (isAllowed !== null && !possible.includes(isAllowed))
        throw new Error(
          `the watched user ${isAllowed ? "could" : "could not"} ${need}, which contradicts auth revisions ${from} to ` +
            `${this.#permissions.length - 1}`,
        );
    }
  }

  /** Returns null if there was no response. */
  async #attempt(task: () => Promise<unknown>): Promise<boolean | null> {
    try {
      await task();
      return true;
    } catch (error) {
      if (error instanceof RpcError)
        return error.status === RpcStatus.PERMISSION_DENIED ? false : null;
      if (!(error instanceof ClerkError)) throw error;
      return error.code === "PERMISSION_DENIED" ? false : null;
    }
  }

  #pause(): Promise<void> {
    return new Promise((resolve) => {
      this.#context.clock.after(this.#prng.between(0, maxPauseMs), resolve);
    });
  }
}
