/** The Connect protocol, version 1: https://connectrpc.com/docs/protocol. */

import { Gatherer } from "../frames/gatherer.js";
import { type RequestHead } from "../grpc/grpcHeaders.js";
import { type MessageFramesOwner } from "../grpc/messageFrames.js";
import { toBase64 } from "../metadata.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { explainMissingSchema } from "../service.js";
import { RpcError, RpcStatus, statusName } from "../status.js";
import {
  addPrefix,
  toPairs,
  type CallEnd,
  type Dialect,
  type JsonFormat,
  type BodySplitter,
} from "./dialect.js";
import { HttpError, httpStatuses } from "./httpError.js";
import { findMessageTypes } from "./protoJson.js";
import type { HeaderList } from "./transport.js";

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
    this.#contentType = (fields["content-type"] ?? "").split(";", 1)[0]!.trim().toLowerCase();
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

  readHead(head: RequestHead): RequestHead {
    return {
      ...head,
      encoding: this.#encoding,
      timeoutMs: Number(this.#fields["connect-timeout-ms"] ?? Infinity),
    };
  }

  checkHeaders(): RpcError | null {
    const { "connect-protocol-version": version = "1", "connect-timeout-ms": ms } = this.#fields;
    if (version !== "1") return invalid("connect-protocol-version must be 1");
    if (this.#encoding !== "identity" && this.#encoding !== "gzip") {
      const text = `unsupported compression "${this.#encoding}": use gzip or identity`;
      return new RpcError(RpcStatus.UNIMPLEMENTED, text);
    }
    return /^\d{1,10}$/.test(ms ?? "0")
      ? null
      : invalid("connect-timeout-ms must have 1 to 10 digits");
  }

  createSplitter(owner: MessageFramesOwner): BodySplitter | null {
    return this.#isStream ? null : new WholeBody(owner, this.#encoding === "gzip");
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

function toErrorJson({ status, errorText: message, details = [] }: CallEnd): object {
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
  readonly #owner: MessageFramesOwner;
  readonly #isGzip: boolean;
  readonly #body = new Gatherer();

  constructor(owner: MessageFramesOwner, isGzip: boolean) {
    this.#owner = owner;
    this.#isGzip = isGzip;
  }

  get incompleteBytes(): number {
    return this.#body.length;
  }

  push(bytes: Buffer, start: number, end: number): void {
    const error = this.#owner.checkSize(this.#body.length + end - start);
    if (error === null) this.#body.append(bytes, start, end, 0);
    else this.#owner.onBadFrame(error);
  }

  end(): void {
    const bytes = this.#body.take();
    this.#owner.onMessage(bytes, 0, bytes.length, this.#isGzip && bytes.length > 0);
  }
}
