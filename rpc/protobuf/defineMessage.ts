import { isUint8Array } from "node:util/types";
import { noBytes } from "../../lib/bytes.js";
import { getErrorMessage, formatValue } from "../../lib/errors.js";
import { ByteWriter } from "../byteWriter.js";
import {
  definePrototype,
  maxDepth,
  parseKey,
  type FieldInfo,
  type MessageClass,
} from "./message.js";
import { MessageReader, UnsafeIntegerError } from "../messageReader.js";
import type { NamedCodec } from "../service.js";
import { RpcError, RpcStatus } from "../status.js";

const bigintAdvice =
  '; to use all 64 bits, generate the code with "npx mprpc-raft gen --int64 bigint"';

/** Shared by all codecs, because decoding is synchronous and never nested. */
const reader = new MessageReader(noBytes);

/** Completes a generated class with its defaults, its codec and its static methods. @internal */
export function defineMessage(
  type: MessageClass,
  fullName: string,
  fields: readonly FieldInfo[],
): void {
  const codec = createCodec(type, fullName);
  Object.assign(type, {
    $fields: new Map(fields.map((field) => [field.name, field])),
    $codec: codec,
    create: (properties?: object) => new type(properties),
    encode(message: unknown, writer = new ByteWriter()): ByteWriter {
      codec.encode(message, writer);
      return writer;
    },
    decode(bytes: Uint8Array): unknown {
      if (!isUint8Array(bytes)) throw new TypeError("not a Uint8Array");
      return codec.decode(bytes);
    },
  });
  definePrototype(type);
}

function createCodec(type: MessageClass, fullName: string): NamedCodec<unknown> {
  const decodePart = (bytes: Uint8Array, start: number, end: number): unknown => {
    try {
      return type.$read(reader.open(bytes, start, end), new type(), 0, -1);
    } catch (cause) {
      // Retry on a subarray, so that offsets in the error are relative to the message.
      if (start > 0) return decodePart(bytes.subarray(start, end), 0, end - start);
      const advice = cause instanceof UnsafeIntegerError ? bigintAdvice : "";
      const text = `${fullName}, field number ${reader.lastTag >>> 3}: ${getErrorMessage(cause)}`;
      throw new RpcError(RpcStatus.INVALID_ARGUMENT, text + advice, { cause });
    } finally {
      // Release the buffer, or the reader would retain the last received chunk.
      reader.open(noBytes);
    }
  };
  return {
    fullName,
    encode(message, writer) {
      try {
        type.$write(message, writer, 0);
      } catch (cause) {
        const fault =
          findFault(message, type, 0, new ByteWriter()) ?? `: ${getErrorMessage(cause)}`;
        throw new RpcError(RpcStatus.INVALID_ARGUMENT, fullName + fault, { cause });
      }
    },
    decode: (bytes) => decodePart(bytes, 0, bytes.length),
    decodePart,
  };
}

/**
 * Finds the first value that cannot be encoded as `type`, by writing each scalar to `scratch`.
 * @returns its path and the reason, such as `.items[2].count: -1 is out of range`.
 */
function findFault(
  value: unknown,
  type: FieldInfo["type"],
  depth: number,
  scratch: ByteWriter,
): string | null {
  if (typeof type === "string") return findScalarFault(value, type, scratch);
  if (typeof type === "object") return findScalarFault(value, "int32", scratch);
  if (typeof value !== "object" || value === null)
    return `: ${formatValue(value)} is not a message`;
  if (depth > maxDepth) return ": max depth exceeded";
  for (const [name, content] of Object.entries(value)) {
    const field = type.$fields.get(name);
    if (field === undefined || content === undefined || content === null) continue;
    const isSingular = field.key === undefined && field.repeated !== true;
    for (const [key, element] of isSingular ? [["", content]] : Object.entries(content)) {
      const fault =
        findKeyFault(key, field.key, scratch) ?? findFault(element, field.type, depth + 1, scratch);
      if (fault === null) continue;
      if (isSingular) return `.${name}${fault}`;
      return `.${name}[${field.key === undefined ? key : JSON.stringify(key)}]${fault}`;
    }
  }
  return null;
}

function findKeyFault(key: string, type: string | undefined, scratch: ByteWriter): string | null {
  if (type === undefined || type === "string") return null;
  try {
    return findScalarFault(parseKey(key, type), type, scratch);
  } catch (error) {
    return `: ${getErrorMessage(error)}`;
  }
}

function findScalarFault(value: unknown, type: string, scratch: ByteWriter): string | null {
  try {
    Reflect.apply(Reflect.get(scratch, type), scratch.reset(), [value]);
    return null;
  } catch (error) {
    if (!type.endsWith("32") && !type.endsWith("64")) return `: ${getErrorMessage(error)}`;
    const fault = `: ${formatValue(value)} is out of range`;
    if (type.startsWith("big"))
      return typeof value === "bigint" ? fault : `${fault}; expected a bigint`;
    const isWide =
      typeof value === "bigint" || (Number.isInteger(value) && !Number.isSafeInteger(value));
    return type.endsWith("64") && isWide ? fault + bigintAdvice : fault;
  }
}
