import type protobuf from "protobufjs";
import { bytesPerRequest, type Job } from "../../lib/scheduler.js";
import { streamsRequests } from "../api/service.js";
import { RpcError, RpcStatus } from "../api/status.js";
import { FrameWatch, type FrameProgress } from "../connection/frameWatch.js";
import { scheduler } from "../connection/threadScheduler.js";
import { Gatherer } from "../frames/gatherer.js";
import type { GrpcCall, GrpcCallOwner } from "../grpc/grpcCall.js";
import { prefixBytes } from "../grpc/messageFrames.js";
import type { Http2Stream } from "../grpc/transport.js";
import { bytesPerField } from "../server/decodeRequest.js";
import { undecodable } from "../server/serverErrors.js";
import { JsonSplitter } from "./jsonSplitter.js";
import { bytesPerStep, encodeFromJson } from "./protoJson.js";

/** Size limits apply to the wire format. Base64 takes four bytes of JSON for three. */
const wireBytesPerJsonByte = 3 / 4;

/** Translates a request body of JSON objects into the messages of a gRPC call. */
export class JsonRequests implements FrameProgress {
  /** The number of complete objects. */
  framesRead = 0;
  readonly #connection: Pick<GrpcCallOwner, "options" | "hold">;
  readonly #stream: Http2Stream;
  readonly #call: GrpcCall;
  readonly #type: protobuf.Type;
  readonly #isStream: boolean;
  readonly #splitter: JsonSplitter;
  readonly #watch: FrameWatch;
  /** Input that has not been split yet. */
  readonly #input = new Gatherer();
  /** Bytes of JSON that are charged to the connection. */
  #heldBytes = 0;
  /** Bytes of JSON that have been translated, but not yet returned to the client's window. */
  #translatedBytes = 0;
  /** Bytes of messages that the call has not consumed yet. */
  #forwardedBytes = 0;
  #isTranslating = false;
  #hasEnded = false;
  #isStopped = false;

  constructor(
    connection: Pick<GrpcCallOwner, "options" | "hold">,
    stream: Http2Stream,
    call: GrpcCall,
    type: protobuf.Type,
  ) {
    const { maxRequestFields, frameTimeoutMs } = connection.options;
    this.#connection = connection;
    this.#stream = stream;
    this.#call = call;
    this.#type = type;
    this.#isStream = streamsRequests(call.offered.method);
    this.#splitter = new JsonSplitter(maxRequestFields, (bytes) =>
      call.checkSize(Math.floor(bytes * wireBytesPerJsonByte)),
    );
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
    return this.#forwardedBytes > 0;
  }

  onData(bytes: Buffer, start: number, end: number): void {
    if (this.#isStopped) return;
    this.#input.append(bytes, start, end, 0);
    this.#hold(this.#heldBytes + end - start);
    this.#schedule();
  }

  onEnd(): void {
    this.#hasEnded = true;
    this.#schedule();
  }

  /** Called when the call has consumed `bytes` of its messages. */
  consume(bytes: number): void {
    this.#forwardedBytes -= bytes;
    if (this.#forwardedBytes > 0) return;
    this.#stream.consume(this.#translatedBytes);
    this.#translatedBytes = 0;
  }

  /** Called when the call has ended. */
  stop(): void {
    this.#hold(0);
    this.#isStopped = true;
    this.#watch.stop();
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
    const fail = (error: unknown): void =>
      this.#call.onBadFrame(error instanceof RpcError ? error : undecodable(error));
    scheduler.run(this.#translate(), this.#connection, () => {}, fail);
  }

  *#translate(): Job {
    while (this.#input.length > 0 && !this.#isStopped) {
      const chunk = this.#input.take();
      const first = this.framesRead;
      for (const { text, fields } of this.#splitter.push(chunk)) {
        if (this.framesRead > first) yield;
        // A large object stays in memory for several steps, both parsed and encoded.
        if (text.length > bytesPerStep) this.#hold(this.#heldBytes + 2 * fields * bytesPerField);
        if (this.#isStopped) return;
        if (this.framesRead++ > 0 && !this.#isStream) throw undecodable("expected one JSON object");
        scheduler.spend(Math.floor(text.length / bytesPerRequest));
        this.#forward(yield* encodeFromJson(this.#type, text));
      }
      if (this.#isStopped) return;
      this.#watch.onChunk();
      this.#hold(this.#input.length + this.#splitter.incompleteBytes);
      this.#translatedBytes += chunk.length;
      this.consume(0);
    }
    this.#isTranslating = false;
    if (!this.#hasEnded || this.#isStopped) return;
    if (this.#splitter.incompleteBytes > 0) throw undecodable("unexpected end of JSON");
    // An empty body stands for the empty message.
    if (this.framesRead === 0 && !this.#isStream) this.#forward(new Uint8Array());
    this.#watch.stop();
    this.#call.onEnd();
  }

  #forward(message: Uint8Array): void {
    const frame = Buffer.alloc(prefixBytes + message.length);
    frame.writeUInt32BE(message.length, 1);
    frame.set(message, prefixBytes);
    this.#forwardedBytes += frame.length;
    this.#call.onData(frame, 0, frame.length);
  }
}
