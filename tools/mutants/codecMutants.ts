/** Bugs in the codecs that `mprpc-raft gen` writes. */

import type { Mutant } from "./mutant.js";

const fields = "rpc/gen/fields.ts";
const message = "rpc/protobuf/message.ts";
const unknownFields = "rpc/protobuf/unknownFields.ts";

export const codecMutants: readonly Mutant[] = [
  {
    name: "a codec drops unknown fields",
    breaks: "a program with an older schema erases the newer fields",
    layer: "codecs",
    file: "rpc/protobuf/defineMessage.ts",
    from: "attachUnknown(reader);",
    to: "",
  },
  {
    name: "create drops unknown fields",
    breaks: "a message that is copied with `create` loses the newer fields",
    layer: "codecs",
    file: message,
    from: "if (unknown !== undefined) Reflect.set(message, type.$unknown, unknown);",
    to: "",
  },
  {
    name: "unknown fields are views",
    breaks: "a retained message sends whatever its receive buffer holds later",
    layer: "codecs",
    file: unknownFields,
    from: "run.key, copyRun(reader)",
    to: "run.key, reader.raw(run.start, run.end)",
  },
  {
    name: "unknown fields cross types",
    breaks: "a spread into another type sets the fields that have the same numbers",
    layer: "codecs",
    file: unknownFields,
    from: "return keys.get(declaration)!;",
    to: 'return Symbol.for("unknownFields");',
  },
  {
    name: "unknown fields are written last",
    breaks: "an unknown member of a oneof overrides the one that the application has set",
    layer: "codecs",
    file: fields,
    from: "...(options.discardUnknown ? [] : [writeUnknown]),",
    to: "",
    also: [{ file: fields, from: '"return writer;",', to: 'writeUnknown, "return writer;",' }],
  },
  {
    name: "gen ignores discard-unknown",
    breaks: "fields that a narrower schema should strip are passed on",
    layer: "codecs",
    file: "cli/gen.ts",
    from: "{ int64, discardUnknown }",
    to: "{ int64, discardUnknown: false }",
  },
  {
    name: "a camelCase twin is ignored",
    breaks: "`{ userId }` for the field `user_id` is sent as an empty message",
    layer: "codecs",
    file: fields,
    from: "if (twin === null || field.required) return [];",
    to: "return [];",
  },
  {
    name: "a message is stored as JSON",
    breaks: "its 64-bit integers read back as strings",
    layer: "codecs",
    file: "lib/toJson.ts",
    from: "if (key !== undefined) counter.count++;",
    to: "",
  },
  {
    name: "append ignores a custom codec",
    breaks: "plain text is stored beside encrypted values",
    layer: "codecs",
    file: "clerk/transaction.ts",
    from: 'checkBuiltInCodec(view, "append");',
    to: "",
  },
  {
    name: "gen spreads a package's lines into arguments",
    breaks: "a large schema overflows the stack",
    layer: "codecs",
    file: "rpc/gen/messages.ts",
    from: 'pushAll(dts, declare(object, int64, "export declare "));',
    to: 'dts.push(...declare(object, int64, "export declare "));',
  },
];
