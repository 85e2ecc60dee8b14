import { getMethodKind, type Codec } from "../service.js";
import {
  describeService,
  type KindOf,
  type Serializer,
  type TypedMethod,
  type TypedService,
  type TypedServiceOptions,
} from "./typedService.js";

/** The member of `Namespace` at a dotted path, or undefined. */
type Member<Namespace, Path> = Path extends `${infer First}.${infer Rest}`
  ? Member<Member<Namespace, First>, Rest>
  : Path extends keyof Namespace
    ? Namespace[Path]
    : `${Path & string}_` extends infer Escaped extends keyof Namespace
      ? Namespace[Escaped]
      : undefined;

/** The compile-time counterpart of `findSerializer`. A match in an inner package replaces `Outer`. */
type Resolve<Namespace, Service, Name, Outer = undefined> = Name extends `.${infer Absolute}`
  ? Member<Namespace, Absolute>
  : Service extends `${infer Package}.${infer Rest}`
    ? Resolve<Member<Namespace, Package>, Rest, Name, Resolve<Namespace, "", Name, Outer>>
    : Member<Namespace, Name> extends MessageClass
      ? Member<Namespace, Name>
      : Outer;

type CodecOf<Type> = Type extends { prototype: infer T; encode(message: infer Init): unknown }
  ? Codec<T, Init>
  : never;

/** The methods of a service class from pbjs. @internal */
export type PbjsMethods<Root, Service> = {
  [Name in keyof Service as Service[Name] extends Method ? Name : never]: Service[Name] extends {
    path: `/${infer FullName}/${string}`;
    requestType: infer Request;
    responseType: infer Reply;
    requestStream: infer Requests;
    responseStream: infer Replies;
  }
    ? TypedMethod<
        KindOf<Requests, Replies>,
        CodecOf<Resolve<Root, FullName, Request>>,
        CodecOf<Resolve<Root, FullName, Reply>>
      >
    : never;
};

/** The properties that pbjs sets on each method of a service class. */
interface Method {
  readonly name: string;
  /** `/package.Service/Method`. */
  readonly path: string;
  readonly requestType: string;
  readonly responseType: string;
  readonly requestStream: true | undefined;
  readonly responseStream: true | undefined;
}

interface MessageClass {
  encode(message: object): { finish(): Uint8Array };
  decode(bytes: Uint8Array): unknown;
}

/**
 * Describes a service from `pbjs --target static-module` (protobufjs-cli 2.7 or later).
 * @param root the generated module: `import * as root from "./shop.js"`.
 * @param service a service class of that module, such as `root.shop.Shop`.
 * @throws TypeError if `service` has no generated methods, or `root` lacks one of their message types.
 */
export function fromPbjs<Root extends object, Service extends object>(
  root: Root,
  service: { readonly prototype: Service },
  options: TypedServiceOptions = {},
): TypedService<PbjsMethods<Root, Service>> {
  const methods = Object.entries((service?.prototype ?? {}) as Record<string, Method>).filter(
    ([, member]) => typeof member?.path === "string",
  );
  const fullName = methods[0]?.[1].path.split("/")[1];
  if (fullName === undefined)
    throw new TypeError(
      'expected a service class with at least one method, from "pbjs --target static-module" 2.7 or later',
    );
  const generated = methods.map(([localName, method]) => ({
    name: method.name,
    localName,
    kind: getMethodKind(method),
    request: findSerializer(root, fullName, method.requestType),
    response: findSerializer(root, fullName, method.responseType),
  }));
  return describeService(fullName, generated, options);
}

/** pbjs records a type's name as written in the .proto file, so it is resolved from the innermost package outward. */
function findSerializer(root: object, service: string, typeName: string): Serializer {
  const scope = typeName.startsWith(".") ? [] : service.split(".").slice(0, -1);
  const path = typeName.replace(/^\./, "").split(".");
  for (let depth = scope.length; depth >= 0; depth--) {
    const type = [...scope.slice(0, depth), ...path].reduce(getMember, root) as
      MessageClass | undefined;
    if (type?.encode === undefined || type.decode === undefined) continue;
    return {
      serialize: (message) => type.encode(message).finish(),
      deserialize: (bytes) => type.decode(bytes),
    };
  }
  throw new TypeError(
    `cannot find the codec of ${typeName}, which ${service} uses; pass the whole module that pbjs generated as root`,
  );
}

/** pbjs appends an underscore to JavaScript's reserved words. */
function getMember(namespace: object | undefined, name: string): object | undefined {
  return namespace && (Reflect.get(namespace, name) ?? Reflect.get(namespace, `${name}_`));
}
