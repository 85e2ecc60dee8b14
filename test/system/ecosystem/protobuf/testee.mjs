// Usage: node testee.mjs GENERATED_DIR SCHEMA_FILE
// Serves the conformance runner on stdin and stdout. As in a server, every message passes through the generated codec,
// and JSON is converted from and to the wire format.

import { readFileSync } from "node:fs";
import { runToEnd } from "../../../../dist/lib/scheduler.js";
import { scanJson } from "../../../../dist/rpc/http/jsonSplitter.js";
import { encodeFromJson } from "../../../../dist/rpc/http/protoJson.js";
import { createJsonRoot, findType } from "../../../../dist/rpc/protobuf/json.js";
import { toJsonInSteps } from "../../../../dist/rpc/protobuf/wireToJson.js";

const prefixBytes = 4;
const messages = await import(`${process.argv[2]}/messages.js`);
const root = createJsonRoot(readFileSync(process.argv[3]));
const { ConformanceRequest, ConformanceResponse, TestCategory, WireFormat } = messages.conformance;

function readPayload(request, type) {
  if (request.payload === "protobuf_payload") return request.protobuf_payload;
  const { text } = runToEnd(scanJson(Buffer.from(request.json_payload), Infinity));
  const ignoresUnknown = request.test_category === TestCategory.JSON_IGNORE_UNKNOWN_PARSING_TEST;
  return runToEnd(encodeFromJson(type, text, ignoresUnknown));
}

function respond(request) {
  const { message_type: name, requested_output_format: format } = request;
  if (request.payload === "text_payload" || format === WireFormat.TEXT_FORMAT)
    return { skipped: "no protocol uses the text format" };
  const type = findType(root, name);
  if (type === null) return { runtime_error: `unknown type ${name}` };
  const generated = name.split(".").reduce((namespace, part) => namespace[part], messages);
  let message;
  try {
    message = generated.decode(readPayload(request, type));
  } catch (error) {
    return { parse_error: error.message.toWellFormed() };
  }
  try {
    const bytes = generated.encode(message).finish();
    if (format !== WireFormat.JSON) return { protobuf_payload: bytes };
    return { json_payload: [...toJsonInSteps(type, [bytes])].join("") };
  } catch (error) {
    return { serialize_error: error.message };
  }
}

// The runner waits for each response before it sends the next request.
let input = Buffer.alloc(0);
for await (const chunk of process.stdin) {
  input = Buffer.concat([input, chunk]);
  if (input.length < prefixBytes || input.length < prefixBytes + input.readUInt32LE()) continue;
  const request = ConformanceRequest.decode(input.subarray(prefixBytes));
  const response = ConformanceResponse.encode(respond(request)).finish();
  const prefix = Buffer.alloc(prefixBytes);
  prefix.writeUInt32LE(response.length);
  process.stdout.write(Buffer.concat([prefix, response]));
  input = Buffer.alloc(0);
}
