/**
 * Writes the frames of the wire format, see docs/reference/wire.md. The headers are messages of
 * `rpcheader.proto`. They are written here by hand, for speed, and read in `frameHeaders.ts`.
 *
 *     request = varint32(header size) | RpcHeader | arguments
 *     reply   = 0x00 | varint32(header size) | RpcReplyHeader | message
 */
import { emptyBuffer } from "../../lib/bytes.js";
import { rpcLimits } from "../options.js";
import { ByteWriter } from "../protobuf/byteWriter.js";
import { cancelFlag, creditFlag, replyMark, type FrameLimits } from "./frameHeaders.js";
import { noMetadata, type Metadata } from "../mprpcController.js";
import { streamsRequests, type Codec, type MethodDescriptor } from "../api/service.js";
import { noDetails, RpcError, RpcStatus, type ErrorDetail } from "../api/status.js";
import { varintBytes } from "../../lib/varint.js";

export * from "./frameHeaders.js";

/**
 * Encodes metadata as header fields with the tag `tag`.
 * @throws RpcError for more entries than a header may hold.
 */
function encodeEntries(tag: number, metadata: Metadata): Buffer {
  if (metadata.length === 0) return emptyBuffer;
  const { maxHeaderEntries } = rpcLimits;
  if (metadata.length > maxHeaderEntries) {
    const text = `a header holds ${maxHeaderEntries} entries of metadata; ${metadata.length} were given`;
    throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
  }
  const writer = new ByteWriter();
  for (const { key, value } of metadata) writeEntry(writer, tag, key, value);
  return writer.view();
}

/** Encodes an error's details as header fields; encodes none of them if there are too many. */
function encodeDetails(details: readonly ErrorDetail[]): Buffer {
  if (details.length === 0 || details.length > rpcLimits.maxHeaderEntries) return emptyBuffer;
  const writer = new ByteWriter();
  for (const { type, value } of details) writeEntry(writer, 0x3a, type, value);
  return writer.view();
}

/** Writes a `MetadataEntry` or an `ErrorDetail`: both hold a string and bytes. */
function writeEntry(writer: ByteWriter, tag: number, name: string, value: Uint8Array): void {
  writer.byte(tag).fork();
  if (name !== "") writer.byte(0x0a).string(name);
  if (value.length > 0) writer.byte(0x12).bytes(value);
  writer.ldelim();
}

/** Size of a varint field with a one-byte tag: 0 for the value 0, which is left out. */
function fieldSize(value: number): number {
  return value === 0 ? 0 : 1 + varintBytes(value);
}

type FramedMethod<Req> = Pick<MethodDescriptor<Req>, "request"> &
  Partial<Pick<MethodDescriptor, "serviceName" | "name">>;

const noMessage: Codec<unknown> = {
  encode: () => {},
  decode: ({ length }) => {
    if (length > 0) throw new Error("the frame that begins a stream of requests holds a request");
  },
};

/**
 * The method as the first frame of a call names it. A stream of requests begins with a frame without
 * a request. `(stream)` stands behind the method's name there, so that no server takes the frame for
 * an empty request.
 */
export function openingOf(method: MethodDescriptor): MethodDescriptor {
  if (!streamsRequests(method)) return method;
  return { ...method, name: `${method.name}(stream)`, request: noMessage };
}

/**
 * Writes the requests of one method without a buffer in between: first the arguments, behind a gap
 * for the header, then the header, which holds their size. The gap is guessed from the previous
 * request; if the guess was wrong, the arguments are moved.
 */
export class RequestFramer<Req> {
  readonly #codec: Codec<Req>;
  /** The encoded fields `service_name` and `method_name`. */
  readonly #names: Buffer;
  /** As in `Codec`. */
  readonly borrowsFields: boolean;
  /** Size of the previous arguments. */
  #argsSize = 0;

  /** Without names: for the messages of a stream, which its first frame has named. */
  constructor({ request, serviceName, name }: FramedMethod<Req>) {
    this.#codec = request;
    this.borrowsFields = request.borrowsFields === true;
    const names = new ByteWriter();
    if (serviceName !== undefined) names.byte(0x0a).string(serviceName);
    if (name !== undefined) names.byte(0x12).string(name);
    this.#names = names.finish();
  }

  /**
   * Appends one request, and returns the size of its arguments. `callId` 0 makes a revision-1
   * request. `credit` is the window of a stream in bytes, or 0 for the default.
   * @throws RpcError for a request that can't be encoded or is over a limit; nothing is then
   * appended.
   */
  write(
    writer: ByteWriter,
    request: Req,
    callId: number,
    timeoutMs: number,
    metadata: Metadata,
    limits: FrameLimits,
    flags = 0,
    credit = 0,
  ): number {
    const start = writer.length;
    const extra = encodeEntries(0x32, metadata);
    let fixed = this.#names.length + fieldSize(callId) + fieldSize(timeoutMs) + extra.length;
    fixed += fieldSize(flags) + fieldSize(credit);
    const guessed = withLength(fixed + fieldSize(this.#argsSize));
    try {
      this.#codec.encode(request, writer.skip(guessed));
      const argsSize = writer.length - start - guessed;
      const headerSize = fixed + fieldSize(argsSize);
      checkSizes("request", headerSize, argsSize, limits);
      this.#argsSize = argsSize;
      const room = withLength(headerSize);
      if (room !== guessed) writer.shift(start + guessed, room - guessed);
      const end = writer.length;
      writer.seek(start).uint32(headerSize).raw(this.#names);
      writer.field(0x18, argsSize).field(0x20, callId).field(0x28, timeoutMs);
      if (extra.length > 0) writer.raw(extra);
      writer.field(0x38, flags).field(0x40, credit).seek(end);
      return argsSize;
    } catch (error) {
      writer.truncate(start);
      throw error;
    }
  }
}

function withLength(size: number): number {
  return varintBytes(size) + size;
}

function checkSizes(what: Framed, header: number, body: number, limits: FrameLimits): void {
  if (body > limits.maxBodyBytes) throw tooLarge(what, body, limits.maxBodyBytes);
  if (header <= limits.maxHeaderBytes) return;
  const text = `the header of the ${what} takes ${header} bytes; maxHeaderBytes is ${limits.maxHeaderBytes}`;
  throw new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

type Framed = "request" | "reply";

/** The error of a message that is over its limit. */
export function tooLarge(what: Framed, bytes: number, maxBytes: number): RpcError {
  const limit = what === "request" ? "maxRequestBytes" : "maxReplyBytes";
  const text = `the ${what} takes ${bytes} bytes; ${limit} is ${maxBytes}`;
  return new RpcError(RpcStatus.RESOURCE_EXHAUSTED, text);
}

/** Appends the frame that cancels a call. */
export function writeCancel(writer: ByteWriter, callId: number): void {
  writeControl(writer, callId, cancelFlag);
}

/** Appends the frame that grants a stream `credit` more bytes. */
export function writeCredit(writer: ByteWriter, callId: number, credit: number): void {
  writeControl(writer, callId, creditFlag, credit);
}

/** Appends an RpcHeader without names and arguments: a cancel, credit, a ping or a pong. */
export function writeControl(writer: ByteWriter, callId: number, flags: number, credit = 0): void {
  writer.uint32(fieldSize(callId) + fieldSize(flags) + fieldSize(credit));
  writer.field(0x20, callId);
  writer.field(0x38, flags);
  writer.field(0x40, credit);
}

/** Appends an RpcReplyHeader without a message: credit, the answer to a ping, a ping or a goaway. */
export function writeReplyControl(
  writer: ByteWriter,
  callId: number,
  flags: number,
  credit = 0,
): void {
  writer.byte(replyMark).uint32(fieldSize(callId) + fieldSize(flags) + fieldSize(credit));
  writer.field(0x08, callId);
  writer.field(0x30, flags);
  writer.field(0x40, credit);
}

/** Writes the replies of one method, in the same way as `RequestFramer`. */
export class ReplyFramer {
  readonly #codec: Codec<unknown>;
  #replySize = 0;

  constructor(codec: Codec<unknown>) {
    this.#codec = codec;
  }

  /**
   * Appends one reply with the status OK, or with `moreFlag` one message of a stream. Returns the
   * size of the message.
   * @throws RpcError for a reply that can't be encoded or is over a limit; nothing is then
   * appended.
   */
  write(
    writer: ByteWriter,
    callId: number,
    metadata: Metadata,
    reply: unknown,
    limits: FrameLimits,
    flags = 0,
  ): number {
    const start = writer.length;
    const extra = encodeEntries(0x2a, metadata);
    const fixed = fieldSize(callId) + extra.length + fieldSize(flags);
    const guessed = 1 + withLength(fixed + fieldSize(this.#replySize));
    try {
      this.#codec.encode(reply, writer.skip(guessed));
      const replySize = writer.length - start - guessed;
      const headerSize = fixed + fieldSize(replySize);
      checkSizes("reply", headerSize, replySize, limits);
      this.#replySize = replySize;
      const room = 1 + withLength(headerSize);
      if (room !== guessed) writer.shift(start + guessed, room - guessed);
      const end = writer.length;
      writer.seek(start).byte(replyMark).uint32(headerSize);
      writer.field(0x08, callId).field(0x20, replySize);
      if (extra.length > 0) writer.raw(extra);
      writer.field(0x30, flags).seek(end);
      return replySize;
    } catch (error) {
      writer.truncate(start);
      throw error;
    }
  }
}

/** Characters of an error's text that are sent; the rest is cut off. */
const maxErrorTextLength = 1024;

/** How a call ended, as the client is told. */
export interface Outcome {
  readonly status: RpcStatus;
  readonly errorText: string;
  readonly metadata?: Metadata;
  readonly details?: readonly ErrorDetail[];
  readonly flags?: number;
}

/**
 * Appends a reply without a message: how a call failed, or how a stream ended. When the header
 * would be over its limit, a failure is sent without its details or metadata.
 * @throws RpcError when the metadata of a success is over the limit; nothing is then appended.
 */
export function writeStatus(
  writer: ByteWriter,
  callId: number,
  outcome: Outcome,
  limits: FrameLimits,
): void {
  const { status, flags = 0 } = outcome;
  const text = Buffer.from(outcome.errorText.slice(0, maxErrorTextLength));
  const textSize = text.length === 0 ? 0 : 1 + withLength(text.length);
  let size = fieldSize(callId) + fieldSize(status) + textSize + fieldSize(flags);
  const { details: given = noDetails, metadata: wanted = noMetadata } = outcome;
  const tooMany = status !== RpcStatus.OK && wanted.length > rpcLimits.maxHeaderEntries;
  const details = ifFits(encodeDetails(given), size, limits);
  size += details.length;
  const entries = encodeEntries(0x2a, tooMany ? noMetadata : wanted);
  if (status === RpcStatus.OK) checkSizes("reply", size + entries.length, 0, limits);
  const metadata = ifFits(entries, size, limits);
  writer.byte(replyMark).uint32(size + metadata.length);
  writer.field(0x08, callId);
  writer.field(0x10, status);
  if (text.length > 0) writer.byte(0x1a).bytes(text);
  writer.raw(metadata);
  writer.field(0x30, flags);
  writer.raw(details);
}

function ifFits(part: Buffer, size: number, limits: FrameLimits): Buffer {
  return size + part.length > limits.maxHeaderBytes ? emptyBuffer : part;
}
