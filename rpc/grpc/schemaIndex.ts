import descriptor from "protobufjs/ext/descriptor.js";
import {
  joinNames,
  walkMessages,
  type Described,
  type FileDescriptor,
  type MessageDescriptor,
} from "../protobuf/descriptors.js";
import { decodeFiles } from "../protobuf/parseSchema.js";
import type { ServiceDescriptor } from "../service.js";

/**
 * The .proto files of a provider's services. Clients cache files by name, but separately generated modules can have
 * different files with the same name. A second `service.proto` is therefore served as `2/service.proto`.
 */
export class SchemaIndex {
  /** Maps each fully qualified name to the first file that declares it. */
  readonly symbols = new Map<string, string>();
  /** For every message, maps the numbers of its extensions to the files that declare them. */
  readonly extensions = new Map<string, Map<number, string>>();
  readonly #files = new Map<string, { bytes: Buffer; imports: readonly string[] }>();
  readonly #services = new Set<ServiceDescriptor>();

  /** Does nothing if the service has no schema or was already added. */
  add(service: ServiceDescriptor): void {
    const { schema, fullName } = service;
    if (schema === undefined || this.#services.has(service)) return;
    this.#services.add(service);
    const servedNames = new Map<string, string>();
    const getServedName = (name: string): string => servedNames.get(name) ?? name;
    for (const file of decodeFiles(schema)) {
      const { name } = file;
      file.dependency = file.dependency.map(getServedName);
      file.optionDependency = file.optionDependency.map(getServedName);
      for (let copy = 2; !this.#tryAddFile(file); copy++) file.name = `${copy}/${name}`;
      servedNames.set(name, file.name);
      // Another module may have imported a different version of this service.
      const own = file.service.find((each) => joinNames(file.package, each.name) === fullName);
      if (own === undefined) continue;
      this.symbols.set(fullName, file.name);
      for (const method of own.method) this.symbols.set(`${fullName}.${method.name}`, file.name);
    }
  }

  /** Returns the serialized descriptors of a file and its transitive imports, or none if the name is unknown. */
  getWithImports(name: string): Uint8Array[] {
    // Set iteration also visits the names added during the loop.
    const names = new Set([name]);
    for (const each of names)
      for (const imported of this.#files.get(each)?.imports ?? []) names.add(imported);
    return [...names].flatMap((each) => this.#files.get(each)?.bytes ?? []);
  }

  /** Returns false if a different file has the same name. */
  #tryAddFile(file: FileDescriptor): boolean {
    const bytes = Buffer.from(descriptor.FileDescriptorProto.encode(file).finish());
    const existing = this.#files.get(file.name);
    if (existing !== undefined) return existing.bytes.equals(bytes);
    this.#files.set(file.name, { bytes, imports: [...file.dependency, ...file.optionDependency] });

    const addSymbols = (scope: string | undefined, members: readonly Described[]): void => {
      for (const symbol of members.map(({ name }) => joinNames(scope, name)))
        if (!this.symbols.has(symbol)) this.symbols.set(symbol, file.name);
    };
    const addScope = (
      scope: string | undefined,
      { enumType, extension }: FileDescriptor | MessageDescriptor,
    ): void => {
      addSymbols(scope, [...enumType, ...enumType.flatMap(({ value }) => value), ...extension]);
      for (const { extendee, number } of extension)
        this.#getExtensions(extendee!.slice(1)).set(number, file.name);
    };
    addScope(file.package, file);
    addSymbols(file.package, [...file.messageType, ...file.service]);
    for (const { name, method } of file.service) addSymbols(joinNames(file.package, name), method);
    for (const [message, fullName] of walkMessages(file.messageType, file.package)) {
      this.#getExtensions(fullName);
      addScope(fullName, message);
      addSymbols(fullName, [...message.nestedType, ...message.field, ...message.oneofDecl]);
    }
    return true;
  }

  #getExtensions(message: string): Map<number, string> {
    if (!this.extensions.has(message)) this.extensions.set(message, new Map());
    return this.extensions.get(message)!;
  }
}
