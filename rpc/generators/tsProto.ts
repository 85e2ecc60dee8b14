import { getMethodKind, type Codec } from "../service.js";
import {
  describeService,
  type KindOf,
  type Serializer,
  type TypedMethod,
  type TypedService,
  type TypedServiceOptions,
} from "./typedService.js";

/** The functions that ts-proto generates for a message. */
interface Message {
  encode(message: unknown): { finish(): Uint8Array };
  decode(bytes: Uint8Array): unknown;
  fromPartial?(message: never): unknown;
}

/** @internal */
export interface TsProtoMethod {
  readonly name: string;
  readonly requestType: Message;
  readonly requestStream: boolean;
  readonly responseType: Message;
  readonly responseStream: boolean;
}

/** Fields may be omitted only if `fromPartial` was generated, because `encode` requires all of them. */
type CodecOf<Type extends Message, T = ReturnType<Type["decode"]>> = Codec<
  T,
  Type extends { fromPartial: unknown } ? Partial<T> : T
>;

/** The methods of a service definition from ts-proto. @internal */
export type TsProtoMethods<Methods extends Record<string, TsProtoMethod>> = {
  [Name in keyof Methods]: TypedMethod<
    KindOf<Methods[Name]["requestStream"], Methods[Name]["responseStream"]>,
    CodecOf<Methods[Name]["requestType"]>,
    CodecOf<Methods[Name]["responseType"]>
  >;
};

/**
 * Describes a service from ts-proto.
 * @param definition the `<Service>Definition` that the option `outputServices=generic-definitions` generates.
 * @throws TypeError if `definition` is anything else.
 */
export function fromTsProto<Methods extends Record<string, TsProtoMethod>>(
  definition: { readonly fullName: string; readonly methods: Methods },
  options: TypedServiceOptions = {},
): TypedService<TsProtoMethods<Methods>> {
  if (typeof definition?.fullName !== "string")
    throw new TypeError(
      'expected a <Service>Definition; run ts-proto with "outputServices=generic-definitions"',
    );
  const generated = Object.entries(definition.methods).map(([localName, method]) => ({
    name: method.name,
    localName,
    kind: getMethodKind(method),
    request: toSerializer(method.requestType),
    response: toSerializer(method.responseType),
  }));
  return describeService(definition.fullName, generated, options);
}

function toSerializer(type: Message): Serializer {
  return {
    serialize: (message) => type.encode(type.fromPartial?.(message as never) ?? message).finish(),
    deserialize: (bytes) => type.decode(bytes),
  };
}
