import type protobuf from "protobufjs";
import { MiB } from "../../lib/bytes.js";
import { Fifo } from "../../lib/fifo.js";
import type { Job } from "../../lib/scheduler.js";
import { clearTimeout, queueMicrotask, setTimeout } from "../../lib/timers.js";
import { ByteWriter } from "../byteWriter.js";
import { scheduler } from "../connection/threadScheduler.js";
import { prefixBytes } from "../grpc/messageFrames.js";
import { maxTransferMs } from "../options.js";
import { bytesPerStep } from "../protobuf/json.js";
import { Parts } from "../protobuf/parts.js";
import { toJsonInSteps } from "../protobuf/wireToJson.js";
import type { RegisteredMethod } from "../server/methodTable.js";
import { unsendable, undecodable } from "../server/serverErrors.js";
import { type RpcError, RpcStatus, type CallStatus } from "../status.js";
import type { CallEnd, Dialect } from "./dialect.js";
import { HttpCall, type HttpRequest, type HttpCallOwner } from "./httpCall.js";
import { Http2Error, type HeaderList, type HttpTransportOwner } from "./transport.js";

/** A reply is written at once up to this size, because some clients parse each HTTP chunk as one object. */
const maxWriteBytes = 4 * MiB;
/** Ends a step that produces little text, as while the fields of a large reply are located. */
const maxPiecesPerStep = 20;
/** The flag of the envelope that follows the replies. */
const endOfStream = 2;

export interface DialectCallOwner {
  readonly host: HttpCallOwner & Pick<HttpTransportOwner, "onDrain">;
  /** Adjusts the size of the call's replies that have not been converted yet. */
  addBacklog(call: DialectCall, bytes: number): void;
}

/** Adds the CORS headers, if any, to those of a response. */
export type AddCors = (headers: HeaderList) => HeaderList;

/** A call in the Connect protocol or that of grpc-gateway. A large reply is converted to JSON in steps. */
export class DialectCall extends HttpCall {
  readonly #owner: DialectCallOwner;
  readonly #addCors: AddCors;
  readonly #dialect: Dialect;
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

  constructor(
    owner: DialectCallOwner,
    offered: RegisteredMethod,
    request: HttpRequest,
    dialect: Dialect,
    addCors: AddCors,
  ) {
    super(owner.host, offered, request, dialect);
    this.#owner = owner;
    this.#addCors = addCors;
    this.#dialect = dialect;
    this.body.getWindow();
  }

  /** Reports a corrupt body as INVALID_ARGUMENT, as Connect and grpc-gateway do. gRPC reports it as INTERNAL. */
  override fail(error: RpcError): void {
    super.fail(error.status === RpcStatus.INTERNAL ? undecodable(error) : error);
  }

  override onReady(): void {
    if (this.#slowReaderTimer !== null) this.#resumeWriter();
    else this.#unblockCall();
  }

  override onReset(): void {
    if (this.#isReset) return;
    this.#isReset = true;
    this.#writer = null;
    this.#stopTimer();
    super.onReset();
    this.#discardReplies();
  }

  #discardReplies(): void {
    while (this.#replies.length > 0) this.#owner.addBacklog(this, -this.#replies.shift()!.bytes);
  }

  /** True while the rest of a large reply waits for the client. */
  get isUnread(): boolean {
    return this.#slowReaderTimer !== null;
  }

  override hasCapacity(): boolean {
    this.#isCallBlocked = this.#writer !== null || !this.http.ready;
    return !this.#isCallBlocked;
  }

  protected writeHeaders(metadata: HeaderList): void {
    this.#metadata = metadata;
    if (this.#dialect.framing !== "none") this.#sendHeaders([]);
  }

  protected writeMessage(body: ByteWriter): void {
    if (this.#isReset || this.#end !== null) return;
    this.#replies.push({ parts: body.finishParts(), bytes: body.length });
    this.#owner.addBacklog(this, body.length);
    if (this.#dialect.framing !== "none") this.#startWriter();
  }

  protected writeEnd(end: CallStatus, trailingMetadata: HeaderList): void {
    if (this.#isReset || this.#end !== null) return;
    this.#end = { ...end, trailingMetadata };
    if (this.#dialect.framing === "none" && end.status !== RpcStatus.OK) this.#discardReplies();
    this.#startWriter();
  }

  #reset(code: Http2Error): void {
    this.http.reset(code);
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
      this.#owner.host.report(this, error);
      this.#reset(Http2Error.INTERNAL_ERROR);
    });
  }

  *#runWriter(): Job {
    while (this.#writer !== null) {
      const step = this.#writer.next();
      if (step.done === true) this.#writer = null;
      else if (!step.value) yield;
      else {
        const ms = this.#owner.host.options.slowReaderTimeoutMs + maxTransferMs(maxWriteBytes);
        this.#slowReaderTimer = setTimeout(() => this.#reset(Http2Error.CANCEL), ms).unref();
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
    super.onReady();
  }

  *#write(): Generator<boolean> {
    const { json } = this.#dialect;
    while (this.#replies.length > 0) {
      const { parts, bytes } = this.#replies.first!;
      try {
        if (json !== null) yield* this.#writeJson(json.response, parts);
        else {
          const message = new Parts(parts).slice({ start: prefixBytes, end: bytes });
          this.#flush(this.#createOutput().raw(message), 0);
        }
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
    if (this.#end !== null) this.#finish(this.#end);
  }

  /** Fails the call because a reply has no JSON mapping, like an `Any` whose type is not in the schema. */
  #onUntranslatable(error: unknown): void {
    this.#owner.host.report(this, error);
    this.#discardReplies();
    this.#end = {
      status: RpcStatus.INTERNAL,
      errorText: unsendable(error).message,
      trailingMetadata: [],
    };
    super.onReset();
  }

  *#writeJson(type: protobuf.Type, parts: readonly Uint8Array[]): Generator<boolean> {
    const { framing } = this.#dialect;
    const output = this.#createOutput();
    let text = framing === "lines" ? '{"result":' : "";
    let pieces = 0;
    for (const piece of toJsonInSteps(type, parts, prefixBytes)) {
      text += piece;
      if (text.length < 2 * bytesPerStep && ++pieces < maxPiecesPerStep) continue;
      output.raw(Buffer.from(text));
      text = "";
      pieces = 0;
      // An envelope starts with its length, so it can't be sent in parts.
      if (output.length >= maxWriteBytes && framing !== "envelopes") {
        this.#isMidReply = true;
        this.#sendHeaders([]);
        this.http.send(output);
        output.reset();
        while (!this.http.ready) yield true;
      }
      yield false;
    }
    this.#isMidReply = false;
    this.#flush(output.raw(Buffer.from(framing === "lines" ? `${text}}\n` : text)), 0);
  }

  #finish(end: CallEnd): void {
    this.#flush(this.#createOutput().raw(Buffer.from(this.#dialect.formatEnd(end))), endOfStream);
    this.http.end([]);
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
    if (output.length > 0) this.http.send(output);
  }

  /** Does nothing if the response has already started. */
  #sendHeaders(others: HeaderList): void {
    if (this.#metadata === null) return;
    const headers = this.#dialect.toResponseHeaders(this.#metadata, this.#end);
    this.#metadata = null;
    this.http.respond(this.#addCors([...headers, ...others]));
  }
}
