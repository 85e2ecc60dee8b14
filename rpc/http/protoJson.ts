/** Applies protobuf's JSON mapping to the methods of a service. */

import protobuf from "protobufjs";
import { runToEnd, type Job } from "../../lib/scheduler.js";
import { bytesPerStep, createJsonRoot } from "../protobuf/json.js";
import { fromJsonInSteps } from "../protobuf/jsonToWire.js";
import type { ServiceDescriptor } from "../service.js";

export interface MessageTypes {
  readonly request: protobuf.Type;
  readonly response: protobuf.Type;
}

const services = {
  camelCase: new WeakMap<ServiceDescriptor, protobuf.Service>(),
  declared: new WeakMap<ServiceDescriptor, protobuf.Service>(),
};

/**
 * Returns null if the service has no schema.
 * @param names the field names that are written. Both kinds are read.
 */
export function findMessageTypes(
  service: ServiceDescriptor,
  method: string,
  names: keyof typeof services,
): MessageTypes | null {
  const cache = services[names];
  if (!cache.has(service)) {
    const { schema, fullName } = service;
    if (schema === undefined) return null;
    const root = createJsonRoot(schema);
    if (names === "declared") useDeclaredNames(root);
    cache.set(service, root.lookupService(`.${fullName}`));
  }
  const { resolvedRequestType, resolvedResponseType } = cache.get(service)!.methods[method]!;
  return { request: resolvedRequestType!, response: resolvedResponseType! };
}

/** The mapping writes a field's `jsonName` and reads either name, so swapping them makes it write `range_end`. */
function useDeclaredNames(namespace: protobuf.NamespaceBase): void {
  if (namespace instanceof protobuf.Type)
    for (const field of namespace.fieldsArray)
      Object.assign(field, { jsonName: field.protoName, protoName: field.jsonName });
  for (const nested of namespace.nestedArray)
    if (nested instanceof protobuf.Namespace) useDeclaredNames(nested);
}

/**
 * Returns the wire format of a message in JSON.
 * @param ignoreUnknownFields also applies to unknown enum names.
 * @throws Error if `text` is not a valid message.
 */
export function* encodeFromJson(
  type: protobuf.Type,
  text: string,
  ignoreUnknownFields: boolean,
): Job<Buffer> {
  const job = fromJsonInSteps(type, JSON.parse(text), ignoreUnknownFields);
  // Convert a small message at once. Its memory counts toward no limit, so it must not wait in a queue.
  if (text.length <= bytesPerStep) return runToEnd(job);
  yield;
  return yield* job;
}
