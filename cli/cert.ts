/** `mprpc cert`: the certificate authority of a cluster, and certificates for its nodes and users. */
import { randomBytes, X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { appendFile, readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { MprpcConfig } from "../config/mprpcConfig.js";
import { parseNodeId } from "../kvserver/process/serverCommand.js";
import { parseHost } from "../lib/address.js";
import { exitCodes, UsageError, type Command, type Values } from "../lib/commandLine.js";
import { optionalImport } from "../lib/errors.js";
import type * as certificates from "./cert/authority.js";
import { write, writeAuthority, writeIdentity } from "./cert/identityFolder.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc cert COMMAND ...

Makes the certificates with which the nodes and users of a cluster encrypt
their connections and prove who they are. It needs two packages:
npm install -D @peculiar/x509 reflect-metadata

  init DIR           create a certificate authority: DIR/ca.crt and DIR/ca.key.
                     Anybody who has ca.key can act as any node and any user:
                     keep it away from the nodes. Valid for 10 years
  node DIR -f NODES [-i N]
                     a certificate for node N of the node list, or for each
                     node, in DIR/node0 and so on. Nodes that have no id in the
                     list yet get one there. Valid for a year
  node DIR --new NAME [--host HOST]
                     a certificate for a node that joins the cluster later, in
                     DIR/NAME. Clients of etcd accept it only if it names the
                     HOST that they call
  client DIR NAME    a certificate for the user NAME, in DIR/NAME. Valid for a
                     year

Run node and client again to renew certificates: copy the files to their places,
and running programs use them without a restart.

To exchange the authority:
  init DIR --add     create a new one, and still trust the old one. Copy the
                     folders in DIR to all nodes and users, and only then renew
                     the certificates
  init DIR --only-newest
                     afterwards: stop trusting the old one. Copy the folders

  -f, --file FILE    the node list
  -i, --id N         node N alone
  -h, --help
`;

const flags = {
  file: { type: "string", short: "f" },
  id: { type: "string", short: "i" },
  new: { type: "string" },
  host: { type: "string" },
  add: { type: "boolean" },
  "only-newest": { type: "boolean" },
} as const;

/** A name is also that of a folder. */
const ownName = /^(?!node[0-9]+$)[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/;

interface Given {
  readonly Authority: typeof certificates.Authority;
  readonly folder: string;
  readonly name: string;
  readonly values: Values<typeof flags>;
}

/** Each resolves to what it did, and what to do next. */
const subcommands = {
  init: { takes: ["DIR"], flags: ["add", "only-newest"], run: init },
  node: { takes: ["DIR"], flags: ["file", "id", "new", "host"], run: issueNodes },
  client: { takes: ["DIR", "NAME"], flags: [], run: issueClient },
};

export const command: Command<typeof flags> = {
  help,
  flags,
  subcommands,
  async run(values, operands, terminal) {
    const { run } = findSubcommand("cert", subcommands, operands, values);
    const [, folder = "", name = ""] = operands;
    // Loaded only here, because a server or a client is installed without these packages.
    const packages = ["@peculiar/x509", "reflect-metadata"];
    const loading = import("./cert/authority.js");
    const { Authority } = await optionalImport(loading, "this command", packages);
    await terminal.writeOut(`${await run({ Authority, folder, name, values })}\n`);
    return exitCodes.done;
  },
};

async function init({ Authority, folder, values }: Given): Promise<string> {
  const file = join(folder, "ca.crt");
  if (values["only-newest"] === true) {
    const { newest } = await Authority.load(folder);
    await write(folder, "ca.crt", newest);
    await giveToAll(folder, newest);
    return `${file} now has only the newest authority. Copy the folders in ${folder} to their places`;
  }
  if (values.add === true) {
    const authority = await Authority.create(undefined, await readFile(file, "latin1"));
    await writeAuthority(folder, authority);
    await giveToAll(folder, authority.ca);
    return `${file} has a new authority, and still the old one. Copy the folders in ${folder} to their places, and only then renew the certificates`;
  }
  if (existsSync(file))
    throw new Error(`${file} exists already; to exchange the authority, add --add`);
  await writeAuthority(folder, await Authority.create());
  return `Created ${file} and ca.key. Next: mprpc cert node ${folder} -f NODES`;
}

/** Nodes and users whose certificates are in `folder` get the new `ca.crt`. */
async function giveToAll(folder: string, ca: string): Promise<void> {
  for (const name of await readdir(folder))
    if (existsSync(join(folder, name, "tls.crt"))) await write(join(folder, name), "ca.crt", ca);
}

async function issueNodes(given: Given): Promise<string> {
  const { Authority, folder, values } = given;
  if (values.new !== undefined) return issueNewNode({ ...given, name: values.new });
  if (values.host !== undefined)
    throw new UsageError("--host is only for --new: the node list has the hosts of its nodes");
  if (values.file === undefined) throw new UsageError("-f FILE is missing: name the node list");
  const only = parseNodeId(values.id);
  const nodeList = MprpcConfig.loadFile(values.file);
  if (only !== null) nodeList.mustHave(only);
  const authority = await Authority.load(folder);
  const written: string[] = [];
  for (const { id, nodeId, host } of nodeList.nodes) {
    if (only !== null && id !== only) continue;
    const own = join(folder, `node${id}`);
    const issued = await authority.issueNode(nodeId ?? (await newIdOf(id, values.file)), { host });
    await writeIdentity(own, authority.ca, issued);
    written.push(own);
  }
  return `Created ${written.join(", ")}. Copy each to its machine, with the node list, and name it with --certs`;
}

/** A renewed certificate names the same node as before, and the same host unless another one is given. */
async function issueNewNode({ Authority, folder, name, values }: Given): Promise<string> {
  const given = values.host === undefined ? undefined : parseHost(values.host);
  if (given === null) throw new UsageError(`--host ${values.host} is no host name or IP address`);
  const authority = await Authority.load(folder);
  const own = folderOf(folder, name);
  const old = await readFile(join(own, "tls.crt")).catch(() => null);
  const names = old === null ? "" : (new X509Certificate(old).subjectAltName ?? "");
  const [id] = /[0-9a-f]{32}/.exec(names) ?? [randomBytes(16).toString("hex")];
  // The host follows the two names that each node has.
  const host = given ?? names.split(", ")[2]?.replace(/^(?:DNS|IP Address):/, "");
  const issued = await authority.issueNode(id, host === undefined ? {} : { host });
  await writeIdentity(own, authority.ca, issued);
  return `Created ${own}. Copy it to the new machine, with the cluster key, and start the node there with: mprpc server --join HOST:PORT --certs ${name}`;
}

/** Gives a node of a node list an id. */
async function newIdOf(node: number, configPath: string): Promise<string> {
  const id = randomBytes(16).toString("hex");
  const text = await readFile(configPath, "latin1");
  await appendFile(configPath, `${text.endsWith("\n") ? "" : "\n"}node${node}id=${id}\n`);
  return id;
}

/** The folder for the certificate of a user, or of a node without a place in a node list. */
function folderOf(folder: string, name: string): string {
  if (ownName.test(name)) return join(folder, name);
  const allowed = "letters, digits and . _ @ -, at most 64, and not like node1";
  throw new UsageError(`the name has ${allowed}: ${JSON.stringify(name)}`);
}

async function issueClient({ Authority, folder, name }: Given): Promise<string> {
  const authority = await Authority.load(folder);
  const own = folderOf(folder, name);
  await writeIdentity(own, authority.ca, await authority.issueClient(name));
  return `Created ${own}: copy it to the user, who names it with --certs`;
}
