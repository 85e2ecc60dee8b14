/** Encodes and decodes frames using only the generated codecs, independently of `rpc/frames`. */

import {
  RpcHeaderCodec,
  RpcReplyHeaderCodec,
  type RpcHeader,
  type RpcReplyHeader,
} from "../../proto/index.js";
import { ByteWriter } from "../../rpc/byteWriter.js";
import { bytes } from "../support/bytes.js";
import { encode } from "../support/encoding.js";
import { GetArgsCodec, GetReplyCodec, type GetArgs } from "../support/kvServerRpc.js";
import { rawServer, type RawServer, type RawSocket } from "./support.js";

/** Encodes a request with an arbitrary header. */
export function frame(header: RpcHeader.$Properties, args: Uint8Array = new Uint8Array(0)): Buffer {
  return new ByteWriter()
    .bytes(encode(RpcHeaderCodec, { ...header, args_size: header.args_size ?? args.length }))
    .raw(args)
    .finish();
}

/** Encodes a request to the key-value service. With `call_id` 0 it is a protocol v1 request. */
export function kvFrame(
  method: string,
  call_id: number,
  args?: Uint8Array,
  header: RpcHeader.$Properties = {},
): Buffer {
  const names = { service_name: bytes("kvServerRpc"), method_name: bytes(method) };
  return frame({ ...names, call_id, ...header }, args);
}

export function getFrame(call_id: number, request: GetArgs.$Properties): Buffer {
  return kvFrame("Get", call_id, encode(GetArgsCodec, request));
}

/** Encodes a request to the `Feed` service of `streamSupport.ts`. */
export function feedFrame(method: string, header: RpcHeader.$Properties): Buffer {
  return frame({ service_name: bytes("Feed"), method_name: bytes(method), ...header });
}

export interface ReplyFrame extends Pick<
  RpcReplyHeader,
  "call_id" | "status" | "error_text" | "flags" | "metadata" | "details"
> {
  readonly body: Buffer;
}

/** Parses the complete replies in `stream`. */
export function readReplies(stream: Buffer): ReplyFrame[] {
  const frames: ReplyFrame[] = [];
  for (let position = 0; position < stream.length;) {
    if (stream[position] !== 0) throw new Error("a reply lacks its marker byte");
    const part = readPart(stream, position + 1, (head) => RpcReplyHeaderCodec.decode(head));
    if (part === null) break;
    const end = part.next + part.header.reply_size;
    if (end > stream.length) break;
    // Copy each field explicitly, because omitted fields are inherited from the prototype.
    const { call_id, status, error_text, flags, metadata, details } = part.header;
    const body = stream.subarray(part.next, end);
    frames.push({ call_id, status, error_text, flags, metadata, details, body });
    position = end;
  }
  return frames;
}

/** Parses the headers of the complete requests in `stream`. */
export function readRequests(stream: Buffer): RpcHeader[] {
  const headers: RpcHeader[] = [];
  for (let position = 0; position < stream.length;) {
    const part = readPart(stream, position, (head) => RpcHeaderCodec.decode(head));
    if (part === null || part.next + part.header.args_size > stream.length) break;
    headers.push(part.header);
    position = part.next + part.header.args_size;
  }
  return headers;
}

/** Parses a length-prefixed header and returns it with its end offset, or null if it is incomplete. */
function readPart<T>(
  stream: Buffer,
  position: number,
  decode: (bytes: Buffer) => T,
): { readonly header: T; readonly next: number } | null {
  let size = 0;
  let start = position;
  for (let shift = 0; ; shift += 7) {
    const byte = stream[start++];
    if (byte === undefined) return null;
    size |= (byte & 0x7f) << shift;
    if (byte < 0x80) break;
  }
  const next = start + size;
  return next > stream.length ? null : { header: decode(stream.subarray(start, next)), next };
}

export function replyFrame(
  header: RpcReplyHeader.$Properties,
  body: Uint8Array = new Uint8Array(0),
): Buffer {
  return new ByteWriter()
    .byte(0)
    .bytes(encode(RpcReplyHeaderCodec, { ...header, reply_size: body.length }))
    .raw(body)
    .finish();
}

export function encodeReply(value: Uint8Array): Uint8Array {
  return encode(GetReplyCodec, { Value: value });
}

/** Encodes a server's message on the stream `call_id`. */
export function messageFrame(call_id: number, value: Uint8Array): Buffer {
  return replyFrame({ call_id, flags: 1 }, encodeReply(value));
}

/** Starts a server that calls `onRequest` for each request; `n` counts the requests per connection. */
export function scriptedServer(
  onRequest: (connection: RawSocket, header: RpcHeader, n: number) => void,
): Promise<RawServer> {
  return rawServer((connection) => {
    let seen = 0;
    connection.socket.on("data", () => {
      const headers = readRequests(connection.received);
      for (; seen < headers.length; seen++) onRequest(connection, headers[seen]!, seen);
    });
  });
}
