import type { Caller } from "../../../cluster/accessPolicy.js";
import { RequestError, type RequestErrorReason } from "../../../cluster/requestError.js";
import { noBytes } from "../../../lib/bytes.js";
import { prefixRange } from "../../../proto/keyValue.js";
import {
  getRangeGrants,
  type AccessDocument,
  type Role,
  type Secret,
  type UserEntry,
} from "./accessDocument.js";
import { KeyRanges, noKeys, withReserved } from "./keyRanges.js";

/** A client's effective permissions. */
export interface User extends Caller {
  /** The name as it is logged with writes; see `Sessions`. */
  readonly sessionOwner: Uint8Array;
  /** For an administrator, `read` and `write` also contain all keys. */
  readonly isAdmin: boolean;
  readonly roles: readonly string[];
  readonly read: KeyRanges;
  readonly write: KeyRanges;
  readonly secrets: readonly Secret[];
}

const allKeys = new KeyRanges([prefixRange(noBytes)]);

const nobody: User = {
  name: "",
  sessionOwner: noBytes,
  isAdmin: false,
  roles: [],
  statusDetail: "brief",
  read: noKeys,
  write: noKeys,
  secrets: [],
  rejection: null,
};

/** The effective user of all clients while access control is disabled. */
export const unrestrictedUser: User = {
  ...nobody,
  isAdmin: true,
  statusDetail: "admin",
  read: allKeys,
  write: allKeys,
};

export function createDeniedUser(reason: RequestErrorReason, message: string): User {
  return { ...nobody, rejection: RequestError.of(reason, message) };
}

/** An indexed view of the users and roles in one version of the access document. */
export class Users {
  /**
   * Access control is enabled once an administrator exists. Until then all requests are allowed, so that users and
   * credentials can be set up before enforcement starts.
   */
  readonly isAuthEnabled: boolean;
  /** The names of the users that have roles while access control is disabled. */
  readonly unenforced: readonly string[];
  readonly #roles: ReadonlyMap<string, Role>;
  readonly #entries: ReadonlyMap<string, UserEntry>;
  /** Cache of users, populated lazily. */
  readonly #users = new Map<string, User>();

  constructor({ roles, users }: AccessDocument) {
    this.#roles = new Map(roles.map((role) => [role.name, role]));
    this.#entries = new Map(users.map((user) => [user.name, user]));
    this.isAuthEnabled = users.some((user) => this.#isAdmin(user));
    this.unenforced = this.isAuthEnabled
      ? []
      : users.filter((user) => user.roles.length > 0).map(({ name }) => name);
  }

  find(name: string): User | undefined {
    const known = this.#users.get(name);
    const entry = this.#entries.get(name);
    if (known !== undefined || entry === undefined) return known;
    const user = this.#createUser(entry);
    this.#users.set(name, user);
    return user;
  }

  findRole(name: string): Role | undefined {
    return this.#roles.get(name);
  }

  /** Whether at least one administrator has a password or a token. */
  get haveAdministratorWithSecret(): boolean {
    return [...this.#entries.values()].some(
      (user) => user.secrets.length > 0 && this.#isAdmin(user),
    );
  }

  #isAdmin(user: UserEntry): boolean {
    return user.admin || this.#getRoles(user).some(({ admin }) => admin);
  }

  #getRoles({ roles }: UserEntry): Role[] {
    return roles.flatMap((name) => this.#roles.get(name) ?? []);
  }

  #createUser(entry: UserEntry): User {
    const isAdmin = this.#isAdmin(entry);
    const grants = this.#getRoles(entry).flatMap(getRangeGrants);
    const getKeyRanges = (may: "read" | "write"): KeyRanges =>
      isAdmin ? allKeys : new KeyRanges(grants.filter((grant) => grant[may]).flatMap(withReserved));
    const read = getKeyRanges("read");
    return {
      name: entry.name,
      sessionOwner: new TextEncoder().encode(entry.name),
      isAdmin,
      roles: entry.roles,
      statusDetail: isAdmin ? "admin" : read.isAll ? "full" : "brief",
      read,
      write: getKeyRanges("write"),
      secrets: entry.secrets,
      rejection: null,
    };
  }
}
