import protobuf from "protobufjs";
import descriptor from "protobufjs/ext/descriptor.js";
import { fieldTypes, forEachMessage, type FileDescriptor } from "./descriptors.js";

/** Like `type.decode`, but `type.encode` then also writes the fields that `type` does not declare. */
export function decodeWithUnknownFields(type: protobuf.Type, bytes: Uint8Array): protobuf.Message {
  return type.decode(Object.assign(protobuf.Reader.create(bytes), { discardUnknown: false }));
}

/** Decodes a google.protobuf.FileDescriptorSet. Custom options survive encoding the files again. */
export function decodeFiles(fileDescriptorSet: Uint8Array): FileDescriptor[] {
  const set = decodeWithUnknownFields(descriptor.FileDescriptorSet, fileDescriptorSet);
  return Reflect.get(set, "file") as FileDescriptor[];
}

/**
 * Loads a serialized google.protobuf.FileDescriptorSet. Fields have their declared names.
 * @throws Error if it is malformed.
 */
export function createRoot(fileDescriptorSet: Uint8Array): protobuf.Root {
  return toRoot(decodeFiles(fileDescriptorSet));
}

/**
 * Like `createRoot`, but for use with the protobufjs JSON mapping, which requires camelCase field names in
 * google.protobuf.Value. With `string_value`, every value in a Struct would become null.
 */
export function parseSchema(fileDescriptorSet: Uint8Array): protobuf.Root {
  const files = decodeFiles(fileDescriptorSet);
  const declaredNames = new Map<string, string>();
  for (const file of files)
    forEachMessage(file, (message, fullName) => {
      if (fullName !== "google.protobuf.Value") return;
      for (const field of message.field) {
        const declared = field.name;
        declaredNames.set((field.name = protobuf.util.camelCase(declared)), declared);
      }
    });
  const root = toRoot(files);
  for (const [name, declared] of declaredNames)
    Object.assign(root.lookupType(".google.protobuf.Value").fields[name]!, { protoName: declared });
  return root;
}

function toRoot(files: FileDescriptor[]): protobuf.Root {
  for (const file of files) {
    const fields = [...file.extension];
    forEachMessage(file, ({ field, extension }) => fields.push(...field, ...extension));
    // protobufjs would also use the group encoding for other fields whose type has the group's name. The equivalent
    // feature, DELIMITED, applies to one field.
    for (const field of fields.filter(({ type }) => type === fieldTypes.group)) {
      field.type = fieldTypes.message;
      field.options = { ...field.options, features: { messageEncoding: 2 } };
    }
  }
  return protobuf.Root.fromDescriptor({ file: files }, { keepCase: true });
}
