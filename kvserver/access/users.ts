import { noBytes } from "../../lib/bytes.js";
import { prefixRange } from "../../proto/keyValue.js";
import type { RpcStatus } from "../../rpc/api/status.js";
import {
  rangeGrantsOf,
  type AccessDocument,
  type Role,
  type Secret,
  type UserEntry,
} from "./accessDocument.js";
import { KeyRanges } from "./keyRanges.js";

/** Why a request is refused. */
export interface Refusal {
  readonly status: RpcStatus;
  readonly text: string;
}

/** What one client may do. */
export interface User {
  /** Empty for a client that is no user. */
  readonly name: string;
  /** An administrator also has all keys in `read` and `write`. */
  readonly isAdmin: boolean;
  readonly read: KeyRanges;
  readonly write: KeyRanges;
  readonly secrets: readonly Secret[];
  /** 0: no limit. */
  readonly requestsPerSecond: number;
  readonly bytesPerSecond: number;
  /** Why the client may do nothing at all, or null. */
  readonly refusal: Refusal | null;
}

const noKeys = new KeyRanges([]);
const allKeys = new KeyRanges([prefixRange(noBytes)]);

const nobody: User = {
  name: "",
  isAdmin: false,
  read: noKeys,
  write: noKeys,
  secrets: [],
  requestsPerSecond: 0,
  bytesPerSecond: 0,
  refusal: null,
};

/** Any client of a store without users. */
export const everybody: User = { ...nobody, isAdmin: true, read: allKeys, write: allKeys };

export function refusedClient(status: RpcStatus, text: string): User {
  return { ...nobody, refusal: { status, text } };
}

/** The users and roles of one document. */
export class Users {
  /**
   * False as long as there is no administrator: then everybody may do everything. So users can be made, and
   * their clients get passwords, before anything is forbidden.
   */
  readonly areInForce: boolean;
  readonly #roles: ReadonlyMap<string, Role>;
  readonly #entries: ReadonlyMap<string, UserEntry>;
  /** Each user is created when it is first needed. */
  readonly #users = new Map<string, User>();

  constructor({ roles, users }: AccessDocument) {
    this.#roles = new Map(roles.map((role) => [role.name, role]));
    this.#entries = new Map(users.map((user) => [user.name, user]));
    this.areInForce = users.some((user) => this.#isAdmin(user));
  }

  find(name: string): User | undefined {
    const known = this.#users.get(name);
    const entry = this.#entries.get(name);
    if (known !== undefined || entry === undefined) return known;
    const user = this.#userOf(entry);
    this.#users.set(name, user);
    return user;
  }

  /** Whether an administrator can log in. */
  get haveAdministratorWithSecret(): boolean {
    return [...this.#entries.values()].some(
      (user) => user.secrets.length > 0 && this.#isAdmin(user),
    );
  }

  #isAdmin(user: UserEntry): boolean {
    return user.admin || this.#rolesOf(user).some(({ admin }) => admin);
  }

  #rolesOf({ roles }: UserEntry): Role[] {
    return roles.flatMap((name) => this.#roles.get(name) ?? []);
  }

  #userOf(entry: UserEntry): User {
    const isAdmin = this.#isAdmin(entry);
    const grants = this.#rolesOf(entry).flatMap(rangeGrantsOf);
    const keysOf = (may: "read" | "write"): KeyRanges =>
      isAdmin ? allKeys : new KeyRanges(grants.filter((grant) => grant[may]));
    return {
      name: entry.name,
      isAdmin,
      read: keysOf("read"),
      write: keysOf("write"),
      secrets: entry.secrets,
      requestsPerSecond: entry.requests_per_second,
      bytesPerSecond: entry.bytes_per_second,
      refusal: null,
    };
  }
}
