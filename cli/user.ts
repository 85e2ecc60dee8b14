/** `mprpc user`: creates, changes and removes users, with their passwords and tokens. */
import { randomBytes } from "node:crypto";
import { unlink, writeFile } from "node:fs/promises";
import { hexOf } from "../lib/bytes.js";
import {
  exitCodes,
  parseInteger,
  readInput,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "../lib/commandLine.js";
import type { mprpc } from "../proto/index.js";
import { withAccess, type AccessClient } from "./access/accessClient.js";
import { clusterFlags, clusterHelp, formatLogin } from "./openClerk.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc user COMMAND [options]

  list               print the users, as "user set" takes them, each with the
                     ids of its tokens
  set NAME [options] create a user, or change what the options name
  remove NAME        remove a user
  revoke NAME ID     remove the token with this id

Options of "set":
  --admin, --no-admin
                     whether the user may do everything, and change users and
                     roles. As long as there is no administrator, everybody may
  --role ROLE        the user has this role, and no other; may be repeated.
                     Without a ROLE (--role ""), it has none
  --requests N       so many requests a second at each node; 0: any number
  --bytes N          so many bytes a second at each node; 0: any number
  --password         a new password, which is read from standard input. On a
                     terminal it is not shown
  --token FILE       a new token, in a new file for --login. The user may have
                     several, so that one can replace another

${clusterHelp}
  --timeout MS       give up after MS milliseconds (30000)
  -h, --help

Only administrators may do this. Changes also apply to connected clients.
`;

const flags = {
  ...clusterFlags,
  admin: { type: "boolean" },
  "no-admin": { type: "boolean" },
  role: { type: "string", multiple: true },
  requests: { type: "string" },
  bytes: { type: "string" },
  password: { type: "boolean" },
  token: { type: "string" },
} as const;
const rights = ["admin", "no-admin", "role", "requests", "bytes"] as const;

const maxPasswordBytes = 4096;
const tokenBytes = 32;
const idBytes = 8;

interface Given {
  readonly access: AccessClient;
  readonly name: string;
  readonly id: string;
  readonly values: Values<typeof flags>;
  readonly terminal: Terminal;
}

/** Each resolves to what is printed. */
const subcommands = {
  list: { takes: [], flags: [], run: list },
  set: { takes: ["NAME"], flags: [...rights, "password", "token"], run: set },
  remove: { takes: ["NAME"], flags: [], run: remove },
  revoke: { takes: ["NAME", "ID"], flags: [], run: revoke },
};

export const command: Command<typeof flags> = {
  help,
  flags,
  subcommands,
  async run(values, operands, terminal) {
    const common = Object.keys(clusterFlags);
    const { run } = findSubcommand("user", subcommands, operands, values, common);
    const [, name = "", id = ""] = operands;
    await terminal.writeOut(
      await withAccess(values, terminal, (access) => run({ access, name, id, values, terminal })),
    );
    return exitCodes.done;
  },
};

async function list({ access }: Given): Promise<string> {
  const { users } = await access.list();
  const lines = users.map(({ name, admin, roles, secrets, ...limits }) => {
    const tokens = secrets.filter(({ cost }) => cost === 0);
    return [
      name,
      ...(admin ? ["--admin"] : []),
      ...roles.map((role) => `--role ${role}`),
      ...(limits.requests_per_second > 0 ? [`--requests ${limits.requests_per_second}`] : []),
      ...(limits.bytes_per_second > 0 ? [`--bytes ${limits.bytes_per_second}`] : []),
      ...(tokens.length < secrets.length ? ["--password"] : []),
      ...tokens.map(({ id }) => `(token ${hexOf(id)})`),
    ].join(" ");
  });
  return lines.map((line) => `${line}\n`).join("");
}

async function set(given: Given): Promise<string> {
  const { access, name, values, terminal } = given;
  const { password = false, token } = values;
  if (password && token !== undefined)
    throw new UsageError(
      "--password and --token exclude each other: give them one after the other",
    );
  const set_user = await changedUser(given);
  const id = randomBytes(idBytes);
  if (password) {
    const add_secret = { user: name, id, password: await newPassword(terminal) };
    await access.change({ set_user, add_secret });
  } else if (token !== undefined) {
    const secret = randomBytes(tokenBytes).toString("base64url");
    // A token that nobody has written down would be of no use.
    await writeFile(token, formatLogin({ user: name, password: secret }), {
      flag: "wx",
      mode: 0o600,
    });
    const add_secret = { user: name, id, password: secret, is_token: true };
    await access.change({ set_user, add_secret }).catch(async (error: unknown) => {
      await unlink(token);
      throw error;
    });
    return `Created ${token}: its owner logs in with --login ${token}\n`;
  } else {
    await access.change({ set_user });
  }
  return "";
}

/** Null when nothing changes but a password or a token. */
async function changedUser({
  access,
  name,
  values,
}: Given): Promise<mprpc.access.v1.User.$Properties | null> {
  const { admin, "no-admin": noAdmin, role, requests, bytes } = values;
  const maxRequests = limitOf("--requests", requests, 2 ** 32 - 1);
  const maxBytes = limitOf("--bytes", bytes, Number.MAX_SAFE_INTEGER);
  const { users } = await access.list();
  const old = users.find((user) => user.name === name);
  if (old !== undefined && rights.every((flag) => values[flag] === undefined)) return null;
  return {
    name,
    roles: role?.filter((one) => one !== "") ?? old?.roles ?? [],
    admin: noAdmin === true ? false : (admin ?? old?.admin ?? false),
    requests_per_second: maxRequests ?? old?.requests_per_second ?? 0,
    bytes_per_second: maxBytes ?? old?.bytes_per_second ?? 0,
  };
}

function limitOf(flag: string, text: string | undefined, max: number): number | undefined {
  return text === undefined ? undefined : parseInteger(flag, text, 0, max);
}

async function newPassword(terminal: Terminal): Promise<string> {
  const typed = await terminal.askSecret("New password: ");
  if (typed === null) {
    const input = await readInput(terminal, maxPasswordBytes);
    return input.toString("utf8").replace(/\r?\n$/, "");
  }
  if (typed === (await terminal.askSecret("Once more: "))) return typed;
  throw new Error("the two passwords differ, so nothing was changed");
}

async function remove({ access, name }: Given): Promise<string> {
  await access.change({ remove_user: name });
  return "";
}

async function revoke({ access, name, id }: Given): Promise<string> {
  if (!/^([0-9a-f]{2})+$/i.test(id))
    throw new UsageError(`ID is what "user list" prints, not ${JSON.stringify(id)}`);
  await access.change({ remove_secret: { user: name, id: Buffer.from(id, "hex") } });
  return "";
}
