/** `mprpc call`: lists, describes and calls the services of a running server. */
import type protobuf from "protobufjs";
import { parseAddress } from "../lib/address.js";
import { messageOf } from "../lib/errors.js";
import {
  complain,
  exitCodes,
  inputLines,
  parseInteger,
  readInput,
  UsageError,
  type Command,
  type Terminal,
  type Values,
} from "../lib/commandLine.js";
import { escapeControls, printableJson } from "../lib/escape.js";
import { declarationOf, findDeclared, signaturesOf } from "../rpc/call/describe.js";
import { findMethod, findService, findType, jsonOf, splitPath } from "../rpc/call/dynamicMethod.js";
import { fromFiles, fromReflection, type SchemaSource } from "../rpc/call/schemas.js";
import { SchemaError } from "../rpc/gen/schema.js";
import { callUnary } from "../rpc/api/stub.js";
import { callServerStream } from "../rpc/client/messageStream.js";
import { requestsOf } from "../rpc/client/requestSource.js";
import {
  MprpcChannel,
  MprpcController,
  RpcError,
  clientTlsOf,
  streamsReplies,
  streamsRequests,
  TlsFiles,
  type ClientTlsOptions,
  type ErrorDetail,
  type Metadata,
} from "../rpc/index.js";

/** Maximum size of one JSON request on standard input. */
const maxRequestJsonBytes = 16 * 1024 * 1024;

const help = `Usage: mprpc call [options] HOST:PORT list [SERVICE]
       mprpc call [options] HOST:PORT describe [NAME]
       mprpc call [options] HOST:PORT SERVICE.METHOD [JSON]

Lists the services of a server, or the methods of one service; describes
services, messages and enums as .proto declarations; or calls a method and
prints the reply as a line of JSON, and a stream as a line for each message.

JSON is the request in protobuf's JSON mapping: bytes are base64, 64-bit
integers strings. Without JSON the request is {}; "-" reads it from standard
input. If the method takes a stream of requests, "-" sends each line of standard
input as one, as soon as it is there. A service may be named without its
package. The server's Reflection service says what the server offers, or else
.proto files do.

  --proto FILE          use this .proto file instead of reflection; may be
                        repeated
  --proto-path DIR      look for imported files here; may be repeated
  --full-names          with --proto: the server's code was generated with
                        "mprpc gen --full-names"
  --timeout MS          deadline of each call (30000; a stream has none)
  --metadata KEY=VALUE  send this with the request; may be repeated
  -v, --verbose         print the reply's metadata to standard error

  --tls                 use TLS; each of the following options implies it
  --ca FILE             PEM of the authorities to trust (default: those that
                        Node.js trusts)
  --cert FILE           PEM of the certificate to present to the server
  --key FILE            PEM of the key of that certificate
  --servername NAME     the name that the server's certificate must have
                        (default: HOST)
  --certs DIR           a folder from "mprpc cert", for a call to a node of a
                        cluster; in place of the four options above
  --insecure            accept any certificate: for experiments only
  -h, --help

Exit codes: 0 the status of the call is OK; otherwise 64 plus the number of the
status, so 78 for UNAVAILABLE; 1 there is no such service or method, or a .proto
file is wrong; 2 wrong usage.
`;

const option = { type: "string" } as const;
const flag = { type: "boolean", default: false } as const;
const repeated = { type: "string", multiple: true, default: [] as string[] } as const;
const flags = {
  proto: repeated,
  "proto-path": repeated,
  "full-names": flag,
  timeout: option,
  metadata: repeated,
  verbose: { ...flag, short: "v" },
  tls: flag,
  ca: option,
  cert: option,
  key: option,
  servername: option,
  certs: option,
  insecure: flag,
} as const;
type CallFlags = Values<typeof flags>;

export const command: Command<typeof flags> = {
  help,
  flags,
  async run(values, operands, terminal) {
    const [address, target, argument, ...rest] = operands;
    if (address === undefined || target === undefined || rest.length > 0)
      throw new UsageError(
        "give HOST:PORT, then list, describe or a method, and at most one argument",
      );
    const { timeout } = values;
    const options: CallOptions = {
      timeoutMs:
        timeout === undefined ? undefined : parseInteger("--timeout", timeout, 1, 1_000_000_000),
      metadata: values.metadata.map(readMetadata),
    };
    const tls = readTls(values);
    const channel = new MprpcChannel({
      ...readAddress(address),
      ...(tls === undefined ? {} : { tls }),
    });
    const caller = new Caller(channel, values, options, terminal);
    try {
      if (target === "list") await caller.list(argument);
      else if (target === "describe") await caller.describe(argument);
      else await caller.call(target, argument ?? "{}");
      return exitCodes.done;
    } catch (error) {
      if (!(error instanceof RpcError)) throw error;
      // A line of standard input was not JSON.
      if (error.cause instanceof UsageError) throw error.cause;
      complain(terminal, `${error.code}: ${error.message}`);
      for (const detail of caller.details) complain(terminal, `detail: ${detail}`);
      return statusExitCode + error.status;
    } finally {
      channel.close();
    }
  },
};

/** Added to the number of a status, as grpcurl does. */
const statusExitCode = 64;

interface CallOptions {
  readonly timeoutMs: number | undefined;
  readonly metadata: Metadata;
}

/** One command, over one connection. */
class Caller {
  /** What the server added to the error of the last call. */
  details: readonly string[] = [];
  readonly #channel: MprpcChannel;
  readonly #flags: CallFlags;
  readonly #options: CallOptions;
  readonly #terminal: Terminal;

  constructor(channel: MprpcChannel, values: CallFlags, options: CallOptions, terminal: Terminal) {
    this.#channel = channel;
    this.#flags = values;
    this.#options = options;
    this.#terminal = terminal;
  }

  get #schemas(): SchemaSource {
    const { proto, "proto-path": importPaths, "full-names": fullNames } = this.#flags;
    if (proto.length > 0) return fromFiles(proto, importPaths, fullNames);
    return fromReflection(this.#channel, this.#options.timeoutMs);
  }

  async list(name: string | undefined): Promise<void> {
    const schemas = this.#schemas;
    if (name === undefined) {
      for (const service of await schemas.list()) await this.#print(service);
      return;
    }
    const service = findService((await schemas.schemaOf(name)).root, name);
    for (const line of signaturesOf(service)) await this.#print(line);
  }

  async describe(name: string | undefined): Promise<void> {
    const schemas = this.#schemas;
    if (name === undefined) {
      for (const service of await schemas.list())
        await this.#print(
          declarationOf(findService((await schemas.schemaOf(service)).root, service)),
        );
      return;
    }
    for (const service of await schemas.list()) {
      const found = findDeclared((await schemas.schemaOf(service)).root, name);
      if (found !== null) return await this.#print(declarationOf(found));
    }
    throw new SchemaError(`no schema of the server declares ${name}`);
  }

  async call(path: string, argument: string): Promise<void> {
    const schema = await this.#schemas.schemaOf(splitPath(path).service);
    const method = findMethod(schema, path);
    const request = streamsRequests(method)
      ? requestsOf(argument === "-" ? this.#requests() : [parseJson(argument)])
      : await this.#request(argument);
    const controller = new MprpcController(this.#options);
    try {
      if (streamsReplies(method)) {
        const replies = callServerStream(this.#channel, method, request, controller);
        for await (const reply of replies) await this.#print(printableJson(reply));
      } else {
        const reply = await callUnary(this.#channel, method, request, controller);
        await this.#print(printableJson(reply));
      }
    } finally {
      this.details = controller.details.map((detail) => textOf(schema.root, detail));
      if (this.#flags.verbose) this.#showMetadata(controller);
    }
  }

  async #request(argument: string): Promise<unknown> {
    if (argument !== "-") return parseJson(argument);
    return parseJson((await readInput(this.#terminal, maxRequestJsonBytes)).toString());
  }

  async *#requests(): AsyncGenerator {
    for await (const line of inputLines(this.#terminal, maxRequestJsonBytes))
      if (line.trim() !== "") yield parseJson(line);
  }

  #showMetadata({ replyMetadata, trailingMetadata }: MprpcController): void {
    const show = (kind: string, metadata: Metadata): void => {
      for (const { key, value } of metadata) {
        const text = printableJson(Buffer.from(value).toString());
        complain(this.#terminal, `${kind}: ${key}=${text}`);
      }
    };
    show("metadata", replyMetadata);
    show("trailing metadata", trailingMetadata);
  }

  /** Escapes control characters, because the names in a schema come from the server, too. */
  #print(text: string): Promise<void> {
    return this.#terminal.writeOut(`${escapeControls(text, "\n")}\n`);
  }
}

/** JSON if the schema declares the detail's type, else base64. */
function textOf(root: protobuf.Root, { type, value }: ErrorDetail): string {
  const known = findType(root, type);
  try {
    if (known !== null) return `${type} ${printableJson(jsonOf(known, value))}`;
  } catch {
    // The bytes are no message of that type: show them as those of an unknown type.
  }
  return `${type} ${JSON.stringify(Buffer.from(value).toString("base64"))}`;
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new UsageError(`the request is not JSON: ${messageOf(error)}`);
  }
}

/** An IPv6 address stands in brackets: `[::1]:7788`. */
function readAddress(text: string): { readonly host: string; readonly port: number } {
  const address = parseAddress(text);
  if (address === null) throw new UsageError(`${text} is not of the form HOST:PORT`);
  return address;
}

function readMetadata(text: string): Metadata[number] {
  const [, key, value] = /^([a-z0-9_.-]+)=(.*)$/s.exec(text) ?? [];
  if (key === undefined || value === undefined)
    throw new UsageError(`--metadata is KEY=VALUE with a key of a-z, 0-9, _ . -, not ${text}`);
  return { key, value: Buffer.from(value) };
}

function readTls(values: CallFlags): ClientTlsOptions | undefined {
  const { tls, insecure, ca, cert, key, servername, certs } = values;
  if (certs !== undefined) return clientTlsOf(certs);
  if ((cert === undefined) !== (key === undefined))
    throw new UsageError("--cert and --key belong together");
  const named = [ca, cert, servername].some((value) => value !== undefined);
  if (!tls && !insecure && !named) return undefined;
  return {
    credentials: new TlsFiles({ ca, cert, key }),
    rejectUnauthorized: !insecure,
    ...(servername === undefined ? {} : { servername }),
  };
}
