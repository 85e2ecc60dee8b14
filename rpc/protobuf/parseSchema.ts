import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";

/**
 * Loads a serialized google.protobuf.FileDescriptorSet for use with the protobufjs JSON mapping.
 * @throws Error if it is malformed.
 */
export function parseSchema(fileDescriptorSet: Uint8Array): protobuf.Root {
  const { file } = descriptor.FileDescriptorSet.decode(fileDescriptorSet);
  for (const { package: name, messageType } of file) {
    if (name === "google.protobuf") renameValueFields(messageType ?? []);
  }
  return protobuf.Root.fromDescriptor({ file }, { keepCase: true });
}

/**
 * The protobufjs JSON mapping expects camelCase field names in google.protobuf.Value (`stringValue`, not
 * `string_value`). Otherwise every value in a google.protobuf.Struct would become null.
 */
function renameValueFields(messages: readonly descriptor.IDescriptorProto[]): void {
  const value = messages.find(({ name }) => name === "Value");
  for (const field of value?.field ?? []) field.name = protobuf.util.camelCase(field.name ?? "");
}
