import { bytesPerRequest, type Job } from "../../lib/scheduler.js";
import { streamsRequests } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";
import { FrameWatch, type FrameProgress } from "../connection/frameWatch.js";
import { scheduler } from "../connection/threadScheduler.js";
import { Gatherer } from "../frames/gatherer.js";
import type { GrpcCall, GrpcCallOwner } from "../grpc/grpcCall.js";
import { gunzip } from "../grpc/gzip.js";
import { addPrefix } from "../grpc/messageFrames.js";
import type { Http2Stream } from "../grpc/transport.js";
import type { SharedLimits } from "../server/admission.js";
import { bytesPerField } from "../server/decodeRequest.js";
import { undecodable } from "../server/serverErrors.js";
import { BodyMemory } from "./bodyMemory.js";
import type { BodySplitter, Dialect, JsonFormat, RawMessage } from "./dialect.js";
import { JsonSplitter, type JsonText } from "./jsonSplitter.js";
import { bytesPerStep, encodeFromJson } from "./protoJson.js";

/** Size limits apply to the wire format. Base64 takes four bytes of JSON for three. */
const wireBytesPerJsonByte = 3 / 4;

export type RequestHost = Pick<GrpcCallOwner, "options" | "account" | "hold">;

/** A job that may also yield a promise, to continue once that is fulfilled. */
type Steps<Result = void> = Generator<Promise<unknown> | void, Result, void>;

/** Translates a request body into the messages of a gRPC call. */
export class TranslatedRequests implements FrameProgress {
  /** The number of complete messages. */
  framesRead = 0;
  readonly #connection: RequestHost;
  readonly #stream: Http2Stream;
  readonly #call: GrpcCall;
  readonly #json: JsonFormat | null;
  readonly #isStream: boolean;
  readonly #splitter: BodySplitter;
  readonly #watch: FrameWatch;
  /** Input that has not been split yet. */
  readonly #input = new Gatherer();
  readonly #memory: BodyMemory;
  /** Bytes of the body that have not been translated yet. */
  #bufferedBytes = 0;
  /** The additional memory of the message that is being decompressed or parsed. */
  #heldBytes = 0;
  /** Bytes of the body that have been translated, but not yet returned to the client's window. */
  #translatedBytes = 0;
  /** Bytes of streamed messages that the call has not consumed yet. */
  #forwardedBytes = 0;
  #isTranslating = false;
  #hasEnded = false;
  #isStopped = false;

  constructor(
    connection: RequestHost,
    limits: SharedLimits,
    stream: Http2Stream,
    call: GrpcCall,
    dialect: Dialect,
  ) {
    const { maxRequestFields, frameTimeoutMs } = connection.options;
    this.#connection = connection;
    this.#stream = stream;
    this.#call = call;
    this.#json = dialect.json;
    this.#isStream = streamsRequests(call.offered.method);
    this.#splitter = dialect.createSplitter(maxRequestFields, (bytes) => this.#checkSize(bytes));
    this.#memory = new BodyMemory(connection.account, limits, () => {
      // Saves round trips. A stream would keep the larger window after its reservation has ended.
      if (!this.#isStream) this.#translatedBytes += connection.options.maxRequestBytes;
      this.consume(0);
    });
    this.#watch = new FrameWatch(this, frameTimeoutMs, () => {
      const text = `incomplete request body after ${frameTimeoutMs} ms (frameTimeoutMs)`;
      call.onBadFrame(new RpcError(RpcStatus.DEADLINE_EXCEEDED, text));
    });
    this.#watch.onChunk();
  }

  /** A stream may be idle between its messages. */
  get midFrame(): boolean {
    return !this.#hasEnded && (!this.#isStream || this.frameBytes > 0);
  }

  get frameBytes(): number {
    return this.#splitter.incompleteBytes;
  }

  get paused(): boolean {
    return this.#forwardedBytes > 0 || this.#isTranslating || this.#memory.isWaiting;
  }

  onData(bytes: Buffer, start: number, end: number): void {
    if (this.#isStopped) return;
    this.#input.append(bytes, start, end, 0);
    this.#setBuffered(this.#bufferedBytes + end - start);
    this.#schedule();
  }

  onEnd(): void {
    this.#hasEnded = true;
    this.#schedule();
  }

  /** Called when the call has consumed `bytes` of its messages. */
  consume(bytes: number): void {
    if (this.#isStream) this.#forwardedBytes -= bytes;
    if (this.#forwardedBytes > 0 || this.#memory.isWaiting) return;
    this.#stream.consume(this.#translatedBytes);
    this.#translatedBytes = 0;
  }

  /** Called when the call has ended. */
  stop(): void {
    this.#hold(0);
    this.#memory.releaseMessage();
    this.#setBuffered(0);
    this.#isStopped = true;
    this.#watch.stop();
  }

  #checkSize(bytes: number): RpcError | null {
    return this.#call.checkSize(this.#json ? Math.floor(bytes * wireBytesPerJsonByte) : bytes);
  }

  #setBuffered(bytes: number): void {
    if (this.#isStopped) return;
    const error = this.#memory.setBuffered((this.#bufferedBytes = bytes));
    if (error !== null) this.#call.onBadFrame(error);
  }

  #hold(bytes: number): void {
    if (this.#isStopped) return;
    const change = bytes - this.#heldBytes;
    this.#heldBytes = bytes;
    const error = change === 0 ? null : this.#connection.hold(change);
    if (error !== null) this.#call.onBadFrame(error);
  }

  #schedule(): void {
    if (this.#isTranslating || this.#isStopped) return;
    this.#isTranslating = true;
    this.#run(this.#translate());
  }

  #run(steps: Steps): void {
    const fail = (error: unknown): void =>
      this.#call.onBadFrame(error instanceof RpcError ? error : undecodable(error));
    const resume = (): void => this.#run(steps);
    function* job(): Job {
      for (let step = steps.next(); step.done !== true; step = steps.next()) {
        if (step.value !== undefined) {
          step.value.then(resume, fail);
          return;
        }
        yield;
      }
    }
    scheduler.run(job(), this.#connection, () => {}, fail);
  }

  *#translate(): Steps {
    while (this.#input.length > 0 && !this.#isStopped) {
      const chunk = this.#input.take();
      const first = this.framesRead;
      for (const message of this.#splitter.push(chunk)) {
        if (this.framesRead > first) yield;
        if (this.#isStopped) return;
        yield* this.#translateMessage(message);
      }
      if (this.#isStopped) return;
      this.#watch.onChunk();
      this.#memory.onIncomplete(this.frameBytes);
      this.#setBuffered(this.#input.length + this.frameBytes);
      this.#translatedBytes += chunk.length;
      this.consume(0);
    }
    this.#isTranslating = this.#hasEnded;
    if (!this.#hasEnded || this.#isStopped) return;
    const last = this.#splitter.end();
    if (last !== null) yield* this.#translateMessage(last);
    this.#setBuffered(0);
    this.#watch.stop();
    if (!this.#isStopped) this.#call.onEnd();
  }

  *#translateMessage(message: JsonText | RawMessage): Steps {
    this.framesRead++;
    if ("text" in message) yield* this.#translateJson(message);
    else {
      const bytes = message.isCompressed ? yield* this.#decompress(message.bytes) : message.bytes;
      const { maxRequestFields } = this.#connection.options;
      if (this.#json === null) this.#forward(bytes);
      else yield* this.#translateJson(yield* JsonSplitter.scanValue(bytes, maxRequestFields));
    }
  }

  *#decompress(compressed: Buffer): Steps<Buffer> {
    const admit = (bytes: number): RpcError | null => {
      this.#hold(bytes);
      if (this.#isStopped) return new RpcError(RpcStatus.CANCELLED, "the call has ended");
      return this.#checkSize(bytes);
    };
    let output!: Buffer;
    yield gunzip(compressed, admit, this.#call.gzipOwner).then(
      (bytes) => (output = bytes),
      // Unlike gRPC, Connect blames the client for corrupt input.
      (error: RpcError) =>
        Promise.reject(error.status === RpcStatus.INTERNAL ? undecodable(error) : error),
    );
    return output;
  }

  *#translateJson({ text, fields }: JsonText): Job {
    // A large message stays in memory for several steps, both parsed and encoded.
    if (text.length > bytesPerStep) this.#hold(this.#heldBytes + 2 * fields * bytesPerField);
    if (this.#isStopped) return;
    scheduler.spend(Math.floor(text.length / bytesPerRequest));
    const { request, ignoresUnknownFields } = this.#json!;
    this.#forward(yield* encodeFromJson(request, text, ignoresUnknownFields));
  }

  #forward(message: Uint8Array): void {
    this.#hold(0);
    this.#memory.releaseMessage();
    if (this.#isStopped) return;
    const frame = addPrefix(message, false);
    if (this.#isStream) this.#forwardedBytes += frame.length;
    this.#call.onData(frame, 0, frame.length);
  }
}
