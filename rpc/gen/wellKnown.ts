/** The google/... files that can be imported without an import path. */

import { existsSync, readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { dirname, join } from "node:path";

const secondsAndNanos = "{ int64 seconds = 1; int32 nanos = 2; }";
const wrapped = "Double Float Int64 UInt64 Int32 UInt32 Bool String Bytes".split(" ");

/** protobufjs has these only in parsed form, and with some fields renamed. Keyed by their Java class names. */
const declarations = {
  Any: "message Any { string type_url = 1; bytes value = 2; }",
  Duration: `message Duration ${secondsAndNanos}`,
  Empty: "message Empty {}",
  FieldMask: "message FieldMask { repeated string paths = 1; }",
  Struct: `message Struct { map<string, Value> fields = 1; }
    message Value {
      oneof kind {
        NullValue null_value = 1; double number_value = 2; string string_value = 3;
        bool bool_value = 4; Struct struct_value = 5; ListValue list_value = 6;
      }
    }
    enum NullValue { NULL_VALUE = 0; }
    message ListValue { repeated Value values = 1; }`,
  Timestamp: `message Timestamp ${secondsAndNanos}`,
  Wrappers: wrapped
    .map((name) => `message ${name}Value { ${name.toLowerCase()} value = 1; }`)
    .join("\n"),
};

/** Returns the source text of a built-in file, or null if there is none with this import path. */
export function readBuiltInFile(target: string): string | null {
  for (const [name, text] of Object.entries(declarations)) {
    const base = name.replace(/\B(?=[A-Z])/, "_").toLowerCase();
    if (target !== `google/protobuf/${base}.proto`) continue;
    // With these options, the descriptor is the same as for the file that comes with protoc.
    return `syntax = "proto3"; package google.protobuf; ${text}
      option go_package = "google.golang.org/protobuf/types/known/${name.toLowerCase()}pb";
      option java_package = "com.google.protobuf"; option java_outer_classname = "${name}Proto";
      option java_multiple_files = true; option objc_class_prefix = "GPB";
      option csharp_namespace = "Google.Protobuf.WellKnownTypes";
      ${name === "Any" ? "" : "option cc_enable_arenas = true;"}`;
  }
  const protobufjs = dirname(createRequire(import.meta.url).resolve("protobufjs/package.json"));
  const path = join(protobufjs, target);
  if (!target.startsWith("google/") || !existsSync(path)) return null;
  // protobufjs's descriptor.proto is not valid: it garbles the options of features, and mixes numbers with a name.
  // Its http.proto lacks a field.
  return readFileSync(path, "utf8")
    .replaceAll(/retention="(\w+)"[^\]]*/g, "retention=$1")
    .replace('2, "features"', '2; reserved "features"')
    .replace("string body = 7;", "$& string response_body = 12;");
}

/** Declares the static methods of rpc/protobuf/conversions.ts, given the message's TypeScript types. */
export function declareConversions(fullName: string, decoded: string, input: string): string[] {
  const declareJson = (from: string, to: string): string[] => [
    "/** Converts JSON data, omitting undefined properties. Throws for anything else, such as a Date or NaN. */",
    `function fromJson(json: ${from}): ${decoded};`,
    "/** Returns the content as plain data. Throws if a Value has no field set. */",
    `function toJson(message: ${input}): ${to};`,
  ];
  switch (fullName) {
    case "google.protobuf.Timestamp":
      return [
        "/** Converts a Date. Throws unless it is in the years 1 to 9999. */",
        `function fromDate(date: globalThis.Date): ${decoded};`,
        "/** Returns the time, rounded down to milliseconds. Throws if the message is out of range. */",
        `function toDate(message: ${input}): globalThis.Date;`,
      ];
    case "google.protobuf.Duration":
      return [
        "/** Converts milliseconds, rounding to nanoseconds. Throws beyond 10,000 years. */",
        `function fromMillis(ms: number): ${decoded};`,
        "/** Returns milliseconds, which may have a fraction. Throws if the message is out of range. */",
        `function toMillis(message: ${input}): number;`,
      ];
    case "google.protobuf.Struct":
      return declareJson("object", "{ [key: string]: $.JsonValue }");
    case "google.protobuf.Value":
      return declareJson("unknown", "$.JsonValue");
    default:
      return [];
  }
}
