/** `mprpc cert`: manages a cluster's CA and issues certificates for its nodes and users. */
import { randomBytes, X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { readdir, readFile } from "node:fs/promises";
import { join } from "node:path";
import { MprpcConfig } from "../config/mprpcConfig.js";
import { parseNodeId } from "../kvserver/process/serverCommand.js";
import { parseHost } from "../lib/address.js";
import { exitCodes, UsageError, type Command, type Values } from "../lib/commandLine.js";
import { optionalImport } from "../lib/errors.js";
import type * as certificates from "./cert/certificateAuthority.js";
import { write, writeCa, writeIdentity } from "./cert/identityDirectory.js";
import { findSubcommand } from "./subcommands.js";

const help = `Usage: mprpc cert COMMAND ...

Issues the certificates that the nodes and users of a cluster use for TLS
encryption and authentication. Requires two optional packages:
npm install -D @peculiar/x509 reflect-metadata

  init DIR           create a certificate authority (CA), valid for 10 years:
                     DIR/ca.crt and DIR/ca.key. Do not store ca.key on the
                     nodes: its holder can impersonate any node or user
  node DIR -f NODES [-i N]
                     issue a certificate, valid for one year, for node N or for
                     every node in the config file, in DIR/node0 and so on. Adds
                     missing node IDs to the config file
  node DIR --new NAME [--host HOST]
                     issue a certificate in DIR/NAME for a node that will join
                     later. etcd clients require HOST to match the address that
                     they connect to
  client DIR NAME    issue a certificate, valid for one year, for the user NAME,
                     in DIR/NAME

To renew a certificate, run "node" or "client" again and deploy the new files.
Running nodes and clients reload them without a restart.

To rotate the CA:
  init DIR --add     create a new CA and keep trusting the old one. Distribute
                     each subdirectory of DIR to its node or user before
                     renewing any certificate
  init DIR --only-newest
                     then stop trusting the old CA, and redistribute them

  -f, --file FILE    the config file
  -i, --id N         only node N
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

/** Names are also used as directory names, and must not collide with `node0`, `node1` and so on. */
const ownName = /^(?!node[0-9]+$)[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$/;

interface CertContext {
  readonly CertificateAuthority: typeof certificates.CertificateAuthority;
  readonly directory: string;
  readonly name: string;
  readonly values: Values<typeof flags>;
}

/** Each handler resolves to the message to print. */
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
    const [, directory = "", name = ""] = operands;
    // Imported lazily, because servers and clients are installed without these optional packages.
    const packages = ["@peculiar/x509", "reflect-metadata"];
    const loading = import("./cert/certificateAuthority.js");
    const { CertificateAuthority } = await optionalImport(loading, "this command", packages);
    await terminal.writeOut(`${await run({ CertificateAuthority, directory, name, values })}\n`);
    return exitCodes.done;
  },
};

async function init({ CertificateAuthority, directory, values }: CertContext): Promise<string> {
  const file = join(directory, "ca.crt");
  if (values["only-newest"] === true) {
    const { newest } = await CertificateAuthority.load(directory);
    await write(directory, "ca.crt", newest);
    await distributeCa(directory, newest);
    return `${file} now contains only the newest CA. Distribute each subdirectory of ${directory} to the corresponding node or user`;
  }
  if (values.add === true) {
    const ca = await CertificateAuthority.create(undefined, await readFile(file, "latin1"));
    await writeCa(directory, ca);
    await distributeCa(directory, ca.ca);
    return `${file} now contains both the new and the old CA. Distribute each subdirectory of ${directory} to the corresponding node or user before renewing any certificate`;
  }
  if (existsSync(file)) throw new Error(`${file} already exists; use --add to rotate the CA`);
  await writeCa(directory, await CertificateAuthority.create());
  return `Created ${file} and ca.key. Next: mprpc cert node ${directory} -f NODES`;
}

/** Updates `ca.crt` in every node and user subdirectory. */
async function distributeCa(directory: string, ca: string): Promise<void> {
  for (const name of await readdir(directory))
    if (existsSync(join(directory, name, "tls.crt")))
      await write(join(directory, name), "ca.crt", ca);
}

async function issueNodes(provided: CertContext): Promise<string> {
  const { CertificateAuthority, directory, values } = provided;
  if (values.new !== undefined) return issueNewNode({ ...provided, name: values.new });
  if (values.host !== undefined)
    throw new UsageError("--host requires --new: existing nodes use the host in the config file");
  if (values.file === undefined)
    throw new UsageError("missing required option -f FILE (config file)");
  const only = parseNodeId(values.id);
  const config = MprpcConfig.loadFile(values.file);
  if (only !== null) config.requireNode(only);
  const ca = await CertificateAuthority.load(directory);
  const written: string[] = [];
  for (const { id, host } of config.nodes) {
    if (only !== null && id !== only) continue;
    const own = join(directory, `node${id}`);
    const issued = await ca.issueNode((await readNames(own)).id, { host });
    await writeIdentity(own, ca.ca, issued);
    written.push(own);
  }
  return `Created ${written.join(", ")}. Copy each directory to the corresponding node along with the config file, and start the node with --certs DIR`;
}

/** On renewal, keeps the node ID of the existing certificate, and its host unless `--host` is given. */
async function issueNewNode({
  CertificateAuthority,
  directory,
  name,
  values,
}: CertContext): Promise<string> {
  const provided = values.host === undefined ? undefined : parseHost(values.host);
  if (provided === null)
    throw new UsageError(`invalid --host ${values.host}: expected a hostname or IP address`);
  const ca = await CertificateAuthority.load(directory);
  const own = getIdentityDirectory(directory, name);
  const { id, host: previous } = await readNames(own);
  const host = provided ?? previous;
  const issued = await ca.issueNode(id, host === undefined ? {} : { host });
  await writeIdentity(own, ca.ca, issued);
  return `Created ${own}. Copy it and the cluster key to the new machine, then run: mprpc server --join HOST:PORT --certs ${name}`;
}

/** Returns the ID and the host in a node's existing certificate, or a new ID. */
async function readNames(directory: string): Promise<{ id: string; host: string | undefined }> {
  const old = await readFile(join(directory, "tls.crt")).catch(() => null);
  const names = old === null ? "" : (new X509Certificate(old).subjectAltName ?? "");
  const [id] = /[0-9a-f]{32}/.exec(names) ?? [randomBytes(16).toString("hex")];
  // The host is the third subject alternative name; the first two identify the node.
  return { id, host: names.split(", ")[2]?.replace(/^(?:DNS|IP Address):/, "") };
}

/** Returns the certificate directory of a user, or of a node that is not in the config file. */
function getIdentityDirectory(directory: string, name: string): string {
  if (ownName.test(name)) return join(directory, name);
  const allowed = "use at most 64 letters, digits and . _ @ -; names like node1 are reserved";
  throw new UsageError(`invalid name ${JSON.stringify(name)}: ${allowed}`);
}

async function issueClient({
  CertificateAuthority,
  directory,
  name,
}: CertContext): Promise<string> {
  const ca = await CertificateAuthority.load(directory);
  const own = getIdentityDirectory(directory, name);
  await writeIdentity(own, ca.ca, await ca.issueClient(name));
  return `Created ${own}. Send this directory to the user for use with --certs`;
}
