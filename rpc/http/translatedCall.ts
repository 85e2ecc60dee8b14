import type protobuf from "protobufjs";
import { MiB } from "../../lib/bytes.js";
import { Fifo } from "../../lib/fifo.js";
import type { Job } from "../../lib/scheduler.js";
import { readMetadata } from "../metadata.js";
import { RpcError, RpcStatus } from "../status.js";
import { scheduler } from "../connection/threadScheduler.js";
import { GrpcCall, ignored } from "../grpc/grpcCall.js";
import { parseStatus } from "../grpc/grpcStatus.js";
import { prefixBytes } from "../grpc/messageFrames.js";
import {
  Http2Error,
  type HeaderList,
  type Http2ConnectionOwner,
  type Http2Stream,
  type Http2StreamOwner,
} from "../grpc/transport.js";
import { maxTransferMs } from "../options.js";
import { ByteWriter } from "../byteWriter.js";
import type { SharedLimits } from "../server/admission.js";
import { unsendable } from "../server/serverErrors.js";
import type { CallEnd, Dialect } from "./dialect.js";
import { bytesPerStep, decodeToJson, Parts } from "./protoJson.js";
import { TranslatedRequests, type RequestHost } from "./translatedRequests.js";

/** A reply is written at once up to this size, because some clients parse each HTTP chunk as one object. */
const maxWriteBytes = 4 * MiB;
/** The flag of the envelope that follows the replies. */
const endOfStream = 2;

/** The gRPC connection that executes the calls. */
export interface CallHost
  extends RequestHost, Pick<Http2ConnectionOwner, "onRequest" | "onDrain"> {}

export interface TranslatedCallOwner {
  readonly host: CallHost;
  readonly limits: SharedLimits;
  /** Adjusts the size of the call's replies that have not been translated yet. */
  addBacklog(call: TranslatedCall, bytes: number): void;
  report(error: unknown): void;
}

export interface HttpRequest {
  readonly stream: Http2Stream;
  readonly headers: HeaderList;
  /** Adds the CORS headers, if any, to those of the response. */
  readonly addCors: (headers: HeaderList) => HeaderList;
}

/**
 * Translates one HTTP request into a gRPC call. It is the owner of the client's stream, and the stream of the call.
 *
 *     Http2Stream ── dialect ──► TranslatedCall ── gRPC messages ──► GrpcCall
 *                 ◄─ dialect ───                ◄─ gRPC messages ───
 */
export class TranslatedCall implements Http2Stream, Http2StreamOwner {
  readonly #owner: TranslatedCallOwner;
  readonly #stream: Http2Stream;
  readonly #addCors: HttpRequest["addCors"];
  readonly #dialect: Dialect;
  readonly #call: Http2StreamOwner = ignored;
  /** Null if the call was rejected. */
  readonly #requests: TranslatedRequests | null = null;
  readonly #replies = new Fifo<{ readonly parts: Uint8Array[]; readonly bytes: number }>();
  /** The call's reply metadata, until the response headers are sent. */
  #metadata: HeaderList | null = [];
  /** Null until the call has ended. */
  #end: CallEnd | null = null;
  /** Translates the replies. It yields true when it has to wait for the client. */
  #writer: Generator<boolean> | null = null;
  /** Set while the writer waits for the client. */
  #slowReaderTimer: NodeJS.Timeout | null = null;
  /** True if only a part of the current reply has been sent. */
  #isMidReply = false;
  #isCallBlocked = false;
  #isReset = false;

  /** @param path that of the gRPC method. */
  constructor(owner: TranslatedCallOwner, request: HttpRequest, path: string, dialect: Dialect) {
    this.#owner = owner;
    this.#stream = request.stream;
    this.#addCors = request.addCors;
    this.#dialect = dialect;
    const headers = [":path", path, "content-type", "application/grpc"];
    try {
      headers.push(...dialect.toCallHeaders(request.headers));
    } catch (error) {
      if (!(error instanceof RpcError)) throw error;
      this.#finish(toCallEnd(error));
      return;
    }
    this.#call = owner.host.onRequest(this, headers);
    if (this.#call instanceof GrpcCall && this.#end === null)
      this.#requests = new TranslatedRequests(
        owner.host,
        owner.limits,
        this.#stream,
        this.#call,
        dialect,
      );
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
    if (this.#end === null) this.#call.onReset();
    this.#discardReplies();
  }

  #discardReplies(): void {
    while (this.#replies.length > 0) this.#owner.addBacklog(this, -this.#replies.shift()!.bytes);
  }

  /** True while the rest of a large reply waits for the client. */
  get isUnread(): boolean {
    return this.#slowReaderTimer !== null;
  }

  get ready(): boolean {
    this.#isCallBlocked = this.#writer !== null || !this.#stream.ready;
    return !this.#isCallBlocked;
  }

  respond(headers: HeaderList): void {
    this.#metadata = readMetadata(headers);
    if (this.#dialect.framing !== "none") this.#sendHeaders([]);
  }

  send(body: ByteWriter): void {
    if (this.#isReset || this.#end !== null) return;
    this.#replies.push({ parts: body.finishParts(), bytes: body.length });
    this.#owner.addBacklog(this, body.length);
    if (this.#dialect.framing !== "none") this.#startWriter();
  }

  end(trailers: HeaderList): void {
    this.#finish({ ...parseStatus(trailers)!, trailingMetadata: readMetadata(trailers) });
  }

  #finish(end: CallEnd): void {
    if (this.#isReset || this.#end !== null) return;
    this.#end = end;
    if (this.#dialect.framing === "none" && end.status !== RpcStatus.OK) this.#discardReplies();
    this.#requests?.stop();
    this.#startWriter();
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
        // The replies that were deferred because of this one may proceed.
        queueMicrotask(() => this.#owner.host.onDrain());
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
    const { json } = this.#dialect;
    while (this.#replies.length > 0) {
      const { parts, bytes } = this.#replies.first!;
      try {
        const [input, size] = [new Parts(parts), bytes - prefixBytes];
        input.take(prefixBytes);
        if (json !== null) yield* this.#writeJson(json.response, input, size);
        else this.#flush(this.#createOutput().raw(input.take(size)), 0);
      } catch (error) {
        if (this.#isMidReply) throw error;
        this.#onUntranslatable(error);
        break;
      }
      if (this.#isReset) return;
      this.#replies.shift();
      this.#owner.addBacklog(this, -bytes);
      if (this.#replies.length > 0) yield false;
    }
    if (this.#end !== null) this.#writeEnd(this.#end);
  }

  /** Fails the call because a reply has no JSON mapping, like an `Any` whose type is not in the schema. */
  #onUntranslatable(error: unknown): void {
    this.#owner.report(error);
    this.#discardReplies();
    if (this.#end === null) this.#call.onReset();
    this.#requests?.stop();
    this.#end = toCallEnd(unsendable(error));
  }

  *#writeJson(type: protobuf.Type, input: Parts, size: number): Generator<boolean> {
    const { framing } = this.#dialect;
    const output = this.#createOutput();
    let text = framing === "lines" ? '{"result":' : "";
    for (const piece of decodeToJson(type, input, size)) {
      text += piece;
      if (text.length < 2 * bytesPerStep) continue;
      output.raw(Buffer.from(text));
      text = "";
      // An envelope starts with its length, so it can't be sent in parts.
      if (output.length >= maxWriteBytes && framing !== "envelopes") {
        this.#isMidReply = true;
        this.#sendHeaders([]);
        this.#stream.send(output);
        output.reset();
        while (!this.#stream.ready) yield true;
      }
      yield false;
    }
    this.#isMidReply = false;
    this.#flush(output.raw(Buffer.from(framing === "lines" ? `${text}}\n` : text)), 0);
  }

  #writeEnd(end: CallEnd): void {
    this.#flush(this.#createOutput().raw(Buffer.from(this.#dialect.formatEnd(end))), endOfStream);
    this.#stream.end([]);
  }

  #createOutput(): ByteWriter {
    return new ByteWriter().skip(this.#dialect.framing === "envelopes" ? prefixBytes : 0);
  }

  /** Sends a reply or the end of the response. `flags` are those of its envelope. */
  #flush(output: ByteWriter, flags: number): void {
    const { framing } = this.#dialect;
    if (framing === "envelopes") {
      const bytes = output.view();
      bytes.writeUInt32BE(bytes.length - prefixBytes, bytes.writeUInt8(flags));
    }
    const length = framing === "none" ? ["content-length", String(output.length)] : [];
    this.#sendHeaders(length);
    if (output.length > 0) this.#stream.send(output);
  }

  /** Does nothing if the response has already started. */
  #sendHeaders(others: HeaderList): void {
    if (this.#metadata === null) return;
    const headers = this.#dialect.toResponseHeaders(this.#metadata, this.#end);
    this.#metadata = null;
    this.#stream.respond(this.#addCors([...headers, ...others]));
  }
}

function toCallEnd({ status, message }: RpcError): CallEnd {
  return { status, errorText: message, details: [], trailingMetadata: [] };
}
