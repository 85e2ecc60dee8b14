/** What the code that `mprpc gen` writes imports. Programs use `index.ts`. */
export type { CallOptions, MprpcController } from "./mprpcController.js";
export { defineCodec } from "./api/codec.js";
export type {
  MethodDescriptor,
  NamedCodec,
  RpcChannel,
  RpcService,
  ServiceDescriptor,
  UnaryChannel,
} from "./api/service.js";
export { callUnary, settle, unimplemented } from "./api/stub.js";
export { callServerStream, type MessageStream } from "./client/messageStream.js";
export { requestsOf } from "./client/requestSource.js";
export { ByteWriter } from "./protobuf/byteWriter.js";
export { MessageReader, protobuf, utilWithoutLong } from "./protobuf/messageReader.js";

/*
 * Keys of protobuf maps. JavaScript has them as strings; these functions return what is encoded.
 */

/** @throws RangeError if `text` is not a safe integer. */
export function integerKey(text: string): number {
  const value = /^-?\d+$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(value)) throw new RangeError(`${text} is no safe integer`);
  return value;
}

/** @throws RangeError if `text` is not an integer. */
export function bigintKey(text: string): bigint {
  if (!/^-?\d+$/.test(text)) throw new RangeError(`${text} is no integer`);
  return BigInt(text);
}

/** @throws RangeError if `text` is neither `true` nor `false`. */
export function booleanKey(text: string): boolean {
  if (text !== "true" && text !== "false") throw new RangeError(`${text} is no boolean`);
  return text === "true";
}
