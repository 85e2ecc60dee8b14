/** The Connect protocol, version 1: https://connectrpc.com/docs/protocol. */
import { readMetadata, toBase64 } from "../metadata.js";
import { explainMissingSchema } from "../service.js";
import { RpcError, RpcStatus, statusName } from "../status.js";
import { Gatherer } from "../frames/gatherer.js";
import { formatTimeout } from "../grpc/grpcHeaders.js";
import { prefixBytes } from "../grpc/messageFrames.js";
import type { HeaderList } from "../grpc/transport.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import {
  addPrefix,
  toPairs,
  type BodySplitter,
  type CallEnd,
  type Dialect,
  type JsonFormat,
  type RawMessage,
} from "./dialect.js";
import { HttpError, httpStatuses } from "./httpError.js";
import { findMessageTypes } from "./protoJson.js";

export class ConnectDialect implements Dialect {
  readonly json: JsonFormat | null = null;
  readonly framing: "none" | "envelopes";
  readonly #contentType: string;
  readonly #fields: Readonly<Record<string, string>>;

  /**
   * @param fields the request headers by name.
   * @throws HttpError if the method can't be called with the request's content type.
   */
  constructor(
    { service, method, streams }: RegisteredMethod,
    fields: Readonly<Record<string, string>>,
    ignoresUnknownFields: boolean,
  ) {
    this.framing = streams ? "envelopes" : "none";
    this.#fields = fields;
    this.#contentType = (fields["content-type"] ?? "").replace(/\s*;.*/s, "").toLowerCase();
    const prefix = streams ? "application/connect+" : "application/";
    if (this.#contentType === `${prefix}proto`) return;
    const types = findMessageTypes(service.descriptor, method.name, "camelCase");
    if (types === null || this.#contentType !== `${prefix}json`) {
      const accepted = types === null ? [`${prefix}proto`] : [`${prefix}json`, `${prefix}proto`];
      const text = `set the content-type to ${accepted.join(" or ")}, or use gRPC over HTTP/2`;
      const reason = types === null ? ` (${explainMissingSchema(service.descriptor)})` : "";
      throw new HttpError(415, text + reason, ["accept-post", accepted.join(", ")]);
    }
    this.json = { ...types, ignoresUnknownFields };
  }

  get #isStream(): boolean {
    return this.framing === "envelopes";
  }

  /** The encoding of a stream applies to its messages rather than to the body. */
  get #encodingPrefix(): string {
    return this.#isStream ? "connect-" : "";
  }

  get #encoding(): string {
    return this.#fields[`${this.#encodingPrefix}content-encoding`]?.toLowerCase() || "identity";
  }

  toCallHeaders(headers: HeaderList): HeaderList {
    const { "connect-protocol-version": version = "1", "connect-timeout-ms": ms } = this.#fields;
    if (version !== "1") throw invalid("connect-protocol-version must be 1");
    if (this.#encoding !== "identity" && this.#encoding !== "gzip") {
      const text = `unsupported compression "${this.#encoding}": use gzip or identity`;
      throw new RpcError(RpcStatus.UNIMPLEMENTED, text);
    }
    const metadata = readMetadata(headers);
    if (ms === undefined) return metadata;
    if (!/^\d{1,10}$/.test(ms)) throw invalid("connect-timeout-ms must have 1 to 10 digits");
    return [...metadata, "grpc-timeout", formatTimeout(Number(ms))];
  }

  createSplitter(_maxFields: number, checkSize: (bytes: number) => RpcError | null): BodySplitter {
    const Splitter = this.#isStream ? EnvelopeSplitter : WholeBody;
    return new Splitter(checkSize, this.#encoding === "gzip");
  }

  toResponseHeaders(metadata: HeaderList, end: CallEnd | null): HeaderList {
    const unaryEnd = this.#isStream ? null : end;
    const status = unaryEnd?.status ?? RpcStatus.OK;
    const type = status === RpcStatus.OK ? this.#contentType : "application/json";
    const head = [":status", String(httpStatuses[status]), "content-type", type];
    head.push(`${this.#encodingPrefix}accept-encoding`, "gzip");
    return [...head, ...metadata, ...addPrefix("trailer-", unaryEnd?.trailingMetadata ?? [])];
  }

  formatEnd(end: CallEnd): string {
    const error = end.status === RpcStatus.OK ? undefined : toErrorJson(end);
    if (!this.#isStream) return error === undefined ? "" : JSON.stringify(error);
    const values = new Map<string, string[]>();
    for (const [name, value] of toPairs(end.trailingMetadata))
      values.set(name, [...(values.get(name) ?? []), value]);
    const metadata = values.size === 0 ? undefined : Object.fromEntries(values);
    return JSON.stringify({ error, metadata });
  }
}

function toErrorJson({ status, errorText: message, details }: CallEnd): object {
  const code = status === RpcStatus.CANCELLED ? "canceled" : statusName(status).toLowerCase();
  const encoded = details.map(({ type, value }) => ({
    type,
    value: toBase64(value),
  }));
  return { code, message, details: details.length === 0 ? undefined : encoded };
}

function invalid(text: string): RpcError {
  return new RpcError(RpcStatus.INVALID_ARGUMENT, text);
}

/** The body of a unary request, which is one message. */
class WholeBody implements BodySplitter {
  readonly #checkSize: (bytes: number) => RpcError | null;
  readonly #isGzip: boolean;
  readonly #body = new Gatherer();

  constructor(checkSize: (bytes: number) => RpcError | null, isGzip: boolean) {
    this.#checkSize = checkSize;
    this.#isGzip = isGzip;
  }

  get incompleteBytes(): number {
    return this.#body.length;
  }

  push(chunk: Buffer): RawMessage[] {
    const error = this.#checkSize(this.#body.length + chunk.length);
    if (error !== null) throw error;
    this.#body.append(chunk, 0, chunk.length, 0);
    return [];
  }

  end(): RawMessage {
    const bytes = this.#body.take();
    return { bytes, isCompressed: this.#isGzip && bytes.length > 0 };
  }
}

/**
 * The body of a streaming request, in which each message follows its flags and its length, as in gRPC. Unlike
 * `MessageFrames` it splits lazily, because the translation yields to the event loop between two messages.
 */
class EnvelopeSplitter implements BodySplitter {
  readonly #checkSize: (bytes: number) => RpcError | null;
  readonly #isGzip: boolean;
  readonly #envelope = new Gatherer();
  /** Expected size of `#envelope`; only that of the prefix until the prefix is complete. */
  #expectedBytes = prefixBytes;

  constructor(checkSize: (bytes: number) => RpcError | null, isGzip: boolean) {
    this.#checkSize = checkSize;
    this.#isGzip = isGzip;
  }

  get incompleteBytes(): number {
    return this.#envelope.length;
  }

  *push(chunk: Buffer): Generator<RawMessage> {
    const envelope = this.#envelope;
    for (let start = 0, end; start < chunk.length; start = end) {
      end = Math.min(chunk.length, start + this.#expectedBytes - envelope.length);
      envelope.append(chunk, start, end, this.#expectedBytes);
      if (envelope.length === prefixBytes) this.#expectedBytes += this.#readSize(envelope.view());
      if (envelope.length < this.#expectedBytes) continue;
      this.#expectedBytes = prefixBytes;
      const bytes = envelope.take();
      yield { bytes: bytes.subarray(prefixBytes), isCompressed: bytes[0] === 1 };
    }
  }

  #readSize(prefix: Buffer): number {
    if (prefix[0]! > 1)
      throw invalid(
        "invalid envelope: precede each message with a zero byte and its 32-bit length",
      );
    if (prefix[0] === 1 && !this.#isGzip)
      throw new RpcError(RpcStatus.INTERNAL, "compressed message without connect-content-encoding");
    const size = prefix.readUInt32BE(1);
    const error = this.#checkSize(size);
    if (error !== null) throw error;
    return size;
  }

  end(): null {
    if (this.#envelope.length > 0) throw invalid("truncated request message");
    return null;
  }
}
