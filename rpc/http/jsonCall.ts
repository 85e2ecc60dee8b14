import type protobuf from "protobufjs";
import { MiB } from "../../lib/bytes.js";
import { Fifo } from "../../lib/fifo.js";
import type { Job } from "../../lib/scheduler.js";
import { RpcStatus, statusFromNumber } from "../api/status.js";
import { scheduler } from "../connection/threadScheduler.js";
import { GrpcCall, type GrpcCallOwner } from "../grpc/grpcCall.js";
import { readMetadata } from "../api/metadata.js";
import { prefixBytes } from "../grpc/messageFrames.js";
import {
  Http2Error,
  type HeaderList,
  type Http2ConnectionOwner,
  type Http2Stream,
  type Http2StreamOwner,
} from "../grpc/transport.js";
import { maxTransferMs } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";
import { httpStatuses } from "./httpError.js";
import { JsonRequests } from "./jsonRequests.js";
import { bytesPerStep, decodeToJson, Parts, type MessageTypes } from "./protoJson.js";

/** A reply is written at once up to this size, because some clients parse each HTTP chunk as one object. */
const maxWriteBytes = 4 * MiB;
/** Marks the HTTP headers that carry metadata. */
export const metadataPrefix = "grpc-metadata-";

export const jsonHeaders: HeaderList = ["content-type", "application/json"];

/** The gRPC connection that executes the calls. */
export interface CallHost
  extends
    Pick<GrpcCallOwner, "options" | "hold">,
    Pick<Http2ConnectionOwner, "onRequest" | "onDrain"> {}

export interface JsonCallOwner {
  readonly host: CallHost;
  /** Adjusts the size of the call's replies that have not been translated yet. */
  addBacklog(call: JsonCall, bytes: number): void;
  report(error: unknown): void;
}

/**
 * Translates one HTTP request into a gRPC call. It is the owner of the client's stream, and the stream of the call.
 *
 *     Http2Stream ── JSON ──► JsonCall ── gRPC messages ──► GrpcCall
 *                 ◄─ JSON ───          ◄─ gRPC messages ───
 */
export class JsonCall implements Http2Stream, Http2StreamOwner {
  readonly #owner: JsonCallOwner;
  readonly #stream: Http2Stream;
  readonly #responseType: protobuf.Type;
  readonly #streamsReplies: boolean;
  readonly #call: Http2StreamOwner;
  /** Null if the call was rejected. */
  readonly #requests: JsonRequests | null = null;
  readonly #replies = new Fifo<{ readonly parts: Uint8Array[]; readonly bytes: number }>();
  /** The call's reply metadata, until the response headers are sent. */
  #metadata: HeaderList | null = [];
  /** Null until the call has ended. */
  #trailers: HeaderList | null = null;
  /** Translates the replies. It yields true when it has to wait for the client. */
  #writer: Generator<boolean> | null = null;
  /** Set while the writer waits for the client. */
  #slowReaderTimer: NodeJS.Timeout | null = null;
  #isCallBlocked = false;
  #isReset = false;

  /** @param headers those of the gRPC request. */
  constructor(
    owner: JsonCallOwner,
    stream: Http2Stream,
    headers: HeaderList,
    types: MessageTypes,
    streamsReplies: boolean,
  ) {
    this.#owner = owner;
    this.#stream = stream;
    this.#responseType = types.response;
    this.#streamsReplies = streamsReplies;
    this.#call = owner.host.onRequest(this, headers);
    if (this.#call instanceof GrpcCall && this.#trailers === null)
      this.#requests = new JsonRequests(owner.host, stream, this.#call, types.request);
  }

  onData(bytes: Buffer, start: number, end: number): void {
    this.#requests?.onData(bytes, start, end);
  }

  onEnd(): void {
    this.#requests?.onEnd();
  }

  onReady(): void {
    if (this.#slowReaderTimer !== null) this.#resumeWriter();
    else this.#unblockCall();
  }

  onReset(): void {
    if (this.#isReset) return;
    this.#isReset = true;
    this.#writer = null;
    this.#stopTimer();
    this.#requests?.stop();
    if (this.#trailers === null) this.#call.onReset();
    while (this.#replies.length > 0) this.#owner.addBacklog(this, -this.#replies.shift()!.bytes);
  }

  get ready(): boolean {
    this.#isCallBlocked = this.#writer !== null || !this.#stream.ready;
    return !this.#isCallBlocked;
  }

  respond(headers: HeaderList): void {
    this.#metadata = toMetadataHeaders(headers);
  }

  send(body: ByteWriter): void {
    if (this.#isReset || this.#trailers !== null) return;
    this.#replies.push({ parts: body.finishParts(), bytes: body.length });
    this.#owner.addBacklog(this, body.length);
    this.#startWriter();
  }

  end(trailers: HeaderList): void {
    if (this.#isReset || this.#trailers !== null) return;
    this.#trailers = trailers;
    this.#requests?.stop();
    this.#startWriter();
  }

  reply(headers: HeaderList, body: ByteWriter, trailers: HeaderList): void {
    this.respond([...headers, ...trailers]);
    this.send(body);
    this.end(trailers);
  }

  consume(bytes: number): void {
    this.#requests?.consume(bytes);
  }

  reset(code: Http2Error): void {
    this.#stream.reset(code);
    this.onReset();
  }

  #startWriter(): void {
    if (this.#writer !== null) return;
    this.#writer = this.#write();
    this.#resumeWriter();
  }

  #resumeWriter(): void {
    this.#stopTimer();
    // Deferred, because the call may be in the middle of `send`.
    const done = (): void => {
      if (this.#isCallBlocked) queueMicrotask(() => this.#unblockCall());
    };
    scheduler.run(this.#runWriter(), this.#owner.host, done, (error) => {
      this.#owner.report(error);
      this.reset(Http2Error.INTERNAL_ERROR);
    });
  }

  *#runWriter(): Job {
    while (this.#writer !== null) {
      const step = this.#writer.next();
      if (step.done === true) this.#writer = null;
      else if (!step.value) yield;
      else {
        const ms = this.#owner.host.options.slowReaderTimeoutMs + maxTransferMs(maxWriteBytes);
        this.#slowReaderTimer = setTimeout(() => this.reset(Http2Error.CANCEL), ms).unref();
        return;
      }
    }
  }

  #stopTimer(): void {
    if (this.#slowReaderTimer !== null) clearTimeout(this.#slowReaderTimer);
    this.#slowReaderTimer = null;
  }

  #unblockCall(): void {
    if (!this.#isCallBlocked || this.#writer !== null || this.#isReset) return;
    this.#isCallBlocked = false;
    this.#call.onReady();
  }

  *#write(): Generator<boolean> {
    while (this.#replies.length > 0) {
      const { parts, bytes } = this.#replies.first!;
      yield* this.#writeReply(new Parts(parts), bytes - prefixBytes);
      if (this.#isReset) return;
      this.#replies.shift();
      this.#owner.addBacklog(this, -bytes);
      if (this.#replies.length > 0) yield false;
    }
    if (this.#trailers !== null) this.#writeStatus(this.#trailers);
  }

  *#writeReply(input: Parts, size: number): Generator<boolean> {
    const output = new ByteWriter();
    let text = this.#streamsReplies ? '{"result":' : "";
    input.take(prefixBytes);
    for (const piece of decodeToJson(this.#responseType, input, size)) {
      text += piece;
      if (text.length < 2 * bytesPerStep) continue;
      output.raw(Buffer.from(text));
      text = "";
      if (output.length >= maxWriteBytes) {
        this.#flush(200, output, false);
        while (!this.#stream.ready) yield true;
      }
      yield false;
    }
    output.raw(Buffer.from(this.#streamsReplies ? `${text}}\n` : text));
    this.#flush(200, output, !this.#streamsReplies);
  }

  #writeStatus(trailers: HeaderList): void {
    const fields = new Map(toPairs(trailers));
    const code = statusFromNumber(Number(fields.get("grpc-status")));
    const message = decodeURIComponent(fields.get("grpc-message") ?? "");
    if (this.#metadata !== null) this.#metadata = toMetadataHeaders(trailers);
    const text = code === RpcStatus.OK ? "" : formatError(code, message, this.#streamsReplies);
    this.#flush(httpStatuses[code], toBody(text), !this.#streamsReplies);
    this.#stream.end([]);
  }

  /** Sends `body`, preceded by the response headers if it is the first. */
  #flush(status: number, body: ByteWriter, isLast: boolean): void {
    if (this.#metadata !== null) {
      const length = isLast ? ["content-length", String(body.length)] : [];
      this.#stream.respond([
        ":status",
        String(status),
        ...jsonHeaders,
        ...length,
        ...this.#metadata,
      ]);
      this.#metadata = null;
    }
    if (body.length > 0) this.#stream.send(body);
    body.reset();
  }
}

/** The fields besides `code` and `message` are those of grpc-gateway v1, which its clients still require. */
export function formatError(code: RpcStatus, message: string, isInStream = false): string {
  if (!isInStream) return JSON.stringify({ code, message, error: message });
  const error = { code, message, grpc_code: code, http_code: httpStatuses[code] };
  return `${JSON.stringify({ error })}\n`;
}

export function toBody(text: string): ByteWriter {
  return new ByteWriter(text.length).raw(Buffer.from(text));
}

export function toPairs(headers: HeaderList): [name: string, value: string][] {
  const pairs: [string, string][] = [];
  for (let at = 0; at < headers.length; at += 2) pairs.push([headers[at]!, headers[at + 1]!]);
  return pairs;
}

function toMetadataHeaders(headers: HeaderList): HeaderList {
  return readMetadata(headers).map((field, i) => (i % 2 === 0 ? metadataPrefix + field : field));
}
