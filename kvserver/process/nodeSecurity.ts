import { X509Certificate } from "node:crypto";
import { lookup } from "node:dns/promises";
import { ConfigError } from "../../lib/configError.js";
import { messageOf } from "../../lib/errors.js";
import type { Logger } from "../../lib/logger.js";
import { isLoopback } from "../../lib/loopback.js";
import type { PortSecurity } from "../service/serviceParts.js";
import type { PeerDirectory } from "../../raft/transport/peerDirectory.js";
import type { TlsFiles } from "../../rpc/tls/tlsFiles.js";
import {
  anyNodeName,
  getCertificateExpiry,
  clientTlsOf,
  nodeNameOf,
  tlsFolder,
} from "../../rpc/tls/tlsFolder.js";
import type { ClientTlsOptions, ServerTlsOptions } from "../../rpc/tls/tlsOptions.js";
import type { Settings } from "../settings.js";
import type { Place } from "./place.js";

export interface NodeSecurityOptions {
  /** A node that has yet to join has no id. */
  readonly place: Pick<Place, "host" | "source" | "nodes"> & { readonly id?: number };
  /** The folder with this node's certificate, its key, and the authority of the cluster. */
  readonly certs?: string | undefined;
  readonly settings: Settings;
  readonly log: Logger;
}

/** Whom a node lets in, and how its connections are encrypted. */
export class NodeSecurity {
  readonly #options: NodeSecurityOptions;
  readonly #insecure: boolean;
  /** Null when the node has no certificate. */
  readonly #files: TlsFiles | null;

  /** @throws ConfigError when the certificate is missing, or is not that of this node. */
  constructor(options: NodeSecurityOptions) {
    const { certs, settings } = options;
    this.#options = options;
    this.#insecure = settings.node.insecure === true;
    this.#files = certs === undefined ? null : tlsFolder(certs);
    if (certs !== undefined) this.#checkCertificate(certs);
  }

  /**
   * The address to listen on.
   * @throws ConfigError when everybody on the network could read and change the data there, and
   *   `insecure` does not accept that.
   */
  async address(): Promise<string> {
    const { place, log } = this.#options;
    const { id, host, source } = place;
    const node = id === undefined ? "the new node" : `node ${id}`;
    const { address } = await lookup(host).catch((error: unknown) => {
      throw new ConfigError(source.name, source.line, `${host}: ${messageOf(error)}`);
    });
    if (!isLoopback(address) && this.#insecure) {
      const text = `insecure=true: ${node} accepts connections on ${address} that are not encrypted`;
      log.warn({ address }, text);
    }
    if (this.exposesDataAt(address)) {
      const problem = `${node} would listen on ${address} without encryption: everybody on that network could read and change all data`;
      const advice = `Create certificates with "npx mprpc cert init" (docs/guides/cluster.md) and name them with --certs, or accept the risk with insecure=true`;
      throw new ConfigError(source.name, source.line, `${problem}. ${advice}`);
    }
    return address;
  }

  /** Whether everybody on the network of this address could read and change the data, and nobody has accepted that. */
  exposesDataAt(address: string): boolean {
    return !isLoopback(address) && this.#files === null && !this.#insecure;
  }

  /** This node's certificate and its key; null without one. */
  get files(): TlsFiles | null {
    return this.#files;
  }

  get isInsecure(): boolean {
    return this.#insecure;
  }

  /** For the port of this node. Undefined: it takes only connections that are not encrypted. */
  get serverTls(): ServerTlsOptions | undefined {
    if (this.#files === null) return undefined;
    return {
      credentials: this.#files,
      minVersion: "TLSv1.3",
      // Users with a password have no certificate.
      requestCert: true,
      rejectUnauthorized: false,
      allowPlain: this.#insecure,
    };
  }

  /** For connections to the node `member`, which must have the certificate of this member; null: to any node. */
  tlsTo(member: number | null, book: PeerDirectory): ClientTlsOptions | undefined {
    const { certs } = this.#options;
    if (certs === undefined) return undefined;
    const options = { ...clientTlsOf(certs), allowPlain: this.#insecure };
    if (member === null) return options;
    return { ...options, servername: () => nodeNameOf(book.certificateIdOf(member) ?? "none") };
  }

  /** For the status of this node. */
  status(): PortSecurity {
    const ends = this.#files === null ? null : getCertificateExpiry(this.#files);
    return {
      certificateExpiresAtMs: ends?.ownMs ?? 0,
      caExpiresAtMs: ends?.authorityMs ?? 0,
      insecure: ends === null || this.#insecure,
    };
  }

  #checkCertificate(certs: string): void {
    const { place, settings } = this.#options;
    const { id, nodes, source } = place;
    const missing = nodes.find(({ nodeId }) => nodeId === undefined);
    if (missing !== undefined) {
      const advice = `"npx mprpc cert node" adds it; then copy the node list to all machines`;
      const problem = `node${missing.id}id is missing, which the certificates need: ${advice}`;
      throw new ConfigError(source.name, missing.line, problem);
    }
    if (settings.kv.commandCodec === "boost" && !this.#insecure) {
      const problem = "C++ nodes know no encryption: commandCodec=boost needs insecure=true";
      throw new ConfigError(source.name, 0, problem);
    }
    const { cert } = loadFiles(this.#files!, certs);
    if (cert === undefined)
      throw new ConfigError(certs, 0, `there is no tls.crt: "npx mprpc cert node" creates it`);
    const own = nodes.find((node) => node.id === id)?.nodeId;
    const name = own === undefined ? anyNodeName : nodeNameOf(own);
    if (new X509Certificate(cert).checkHost(name) !== undefined) return;
    const problem =
      own === undefined
        ? `this is not a node certificate: "npx mprpc cert node --new" creates one`
        : `this is not the certificate of node ${id}: its name and node${id}id differ`;
    throw new ConfigError(certs, 0, problem);
  }
}

function loadFiles(files: TlsFiles, certs: string): ReturnType<TlsFiles["load"]> {
  try {
    return files.load();
  } catch (error) {
    throw new ConfigError(certs, 0, messageOf(error), { cause: error });
  }
}
