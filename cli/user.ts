/** `mprpc-raft user`: manages users, passwords and tokens. */

import { randomBytes } from "node:crypto";
import { unlink, writeFile } from "node:fs/promises";
import { toHex } from "../lib/bytes.js";
import type { mprpc } from "../proto/index.js";
import { withAccess, type AccessClient } from "./accessClient.js";
import {
  exitCodes,
  formatLocalCommand,
  readInput,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "./commandLine.js";
import { clusterFlags, formatLogin } from "./openClerk.js";

const description = `Manages users, passwords and tokens. Requires administrator permissions.
Changes also apply to connected clients.`;

const flags = {
  "--admin": `grant all permissions, including user and role management. Access is
    unrestricted until an administrator exists`,
  "--role <role>": ['replace the user\'s roles. --role "" removes all roles', []],
  "--before-admin": `allow --role while no administrator exists. The user has full access until
    one does`,
  "--password": "set a new password, read from standard input without echo",
  "--token <file>": `create a token and write it to a new file for --login. A user can have several
    tokens, which allows rotation`,
  "--no-admin": "revoke what --admin grants",
  ...clusterFlags,
} as const;

const maxPasswordBytes = 4096;
const tokenBytes = 32;
const idBytes = 8;

interface UserContext {
  readonly access: AccessClient;
  readonly name: string;
  readonly id: string;
  readonly values: Values<typeof flags>;
  readonly terminal: Terminal;
}

/** Each handler resolves to the text to print. */
const subcommands = {
  list: { description: 'list the users in "user set" syntax, with their token IDs', run: list },
  set: {
    operands: "<name>",
    description: "create a user, or update the given attributes",
    flags: ["admin", "role", "beforeAdmin", "password", "token"],
    run: set,
  },
  remove: {
    operands: "<name>",
    description: "remove a user, and revoke its password and tokens, but not its certificates",
    run: remove,
  },
  revoke: { operands: "<name> <id>", description: "revoke the token with this ID", run: revoke },
};

export const command: Command<typeof flags> = {
  name: "npx mprpc-raft user",
  description,
  flags,
  subcommands,
  async run(values, operands, terminal) {
    const { run } = subcommands[operands[0] as keyof typeof subcommands];
    const [, name = "", id = ""] = operands;
    await terminal.writeOut(
      await withAccess(values, terminal, (access) => run({ access, name, id, values, terminal })),
    );
    return exitCodes.done;
  },
};

async function list({ access }: UserContext): Promise<string> {
  const { users } = await access.list();
  const lines = users.map(({ name, admin, roles, secrets }) => {
    const tokens = secrets.filter(({ cost }) => cost === 0);
    return [
      name,
      ...(admin ? ["--admin"] : []),
      ...roles.map((role) => `--role ${role}`),
      ...(tokens.length < secrets.length ? ["--password"] : []),
      ...tokens.map(({ id }) => `(token ${toHex(id)})`),
    ].join(" ");
  });
  return lines.map((line) => `${line}\n`).join("");
}

async function set(context: UserContext): Promise<string> {
  const { access, name, values, terminal } = context;
  const { password = false, token } = values;
  if (password && token !== undefined)
    throw new UsageError(
      "--password and --token are mutually exclusive: set them in separate commands",
    );
  const change = {
    set_user: await changedUser(context),
    before_admin: values.beforeAdmin ?? false,
  };
  const id = randomBytes(idBytes);
  if (password) {
    const add_secret = { user: name, id, password: await newPassword(terminal) };
    await access.change({ ...change, add_secret });
  } else if (token !== undefined) {
    const secret = randomBytes(tokenBytes).toString("base64url");
    // Write the file first, so that a failed write does not leave an unusable token in the cluster.
    await writeFile(token, formatLogin({ user: name, password: secret }), {
      flag: "wx",
      mode: 0o600,
    });
    const add_secret = { user: name, id, password: secret, is_token: true };
    await access.change({ ...change, add_secret }).catch(async (error: unknown) => {
      await unlink(token);
      throw error;
    });
    return `Created ${token}. Log in with --login ${token}\n`;
  } else {
    await access.change(change);
  }
  return "";
}

/** Returns the updated user record, or null if only a password or token changes. */
async function changedUser({
  access,
  name,
  values,
}: UserContext): Promise<mprpc.access.v1.User.$Properties | null> {
  const { admin, role } = values;
  const { users } = await access.list();
  const old = users.find((user) => user.name === name);
  const roles = role.length > 0 ? role.filter((one) => one !== "") : undefined;
  if (old !== undefined && (roles ?? admin) === undefined) return null;
  return {
    name,
    roles: roles ?? old?.roles ?? [],
    admin: admin ?? old?.admin ?? false,
  };
}

async function newPassword(terminal: Terminal): Promise<string> {
  const typed = await terminal.promptSecret("New password: ");
  if (typed === null) {
    const input = await readInput(terminal, maxPasswordBytes);
    return new TextDecoder().decode(input).replace(/\r?\n$/, "");
  }
  if (typed === (await terminal.promptSecret("Confirm password: "))) return typed;
  throw new Error("passwords do not match; nothing was changed");
}

async function remove({ access, name }: UserContext): Promise<string> {
  await findUser(access, name);
  await access.change({ remove_user: name });
  return `Removed user ${name}. If it has a certificate, also run ${formatRevocation(name)}. Otherwise that works again if the user is recreated or access control is disabled\n`;
}

async function revoke({ access, name, id }: UserContext): Promise<string> {
  if (!/^([0-9a-f]{2})+$/i.test(id))
    throw new UsageError(`ID must be a token ID from "user list", not ${JSON.stringify(id)}`);
  const { secrets } = await findUser(access, name);
  const secret = secrets.find((it) => toHex(it.id) === id.toLowerCase());
  if (secret === undefined)
    throw new Error(`user ${name} has no token ${id}: see "npx mprpc-raft user list"`);
  await access.change({ remove_secret: { user: name, id: secret.id } });
  return `Revoked token ${id} of user ${name}\n`;
}

/** The cluster accepts the removal of what does not exist, so that it can be retried. That would hide a typo. */
async function findUser(access: AccessClient, name: string): Promise<mprpc.access.v1.User> {
  const user = (await access.list()).users.find((it) => it.name === name);
  if (user !== undefined) return user;
  throw new Error(
    `there is no user ${name}: see "npx mprpc-raft user list". To revoke a certificate for that name, run ${formatRevocation(name)}`,
  );
}

function formatRevocation(name: string): string {
  return `"${formatLocalCommand({ words: ["cert", "revoke"], operands: ["DIR", name] })}"`;
}
