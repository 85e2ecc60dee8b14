/**
 * Protobuf RPC servers and clients. Start with `RpcProvider` and `MprpcChannel`.
 * @module
 */
export {
  MprpcChannel,
  type ChannelOptions,
  type ChannelState,
  type MprpcChannelOptions,
  type SeveralAddresses,
} from "./mprpcChannel.js";
export { MprpcController } from "./mprpcController.js";
export type { CallOptions, CallOrigin } from "./mprpcController.js";
export type { RpcOptions } from "./options.js";
export { RpcProvider, type Address, type RpcProviderOptions } from "./rpcProvider.js";
export type { ChannelCredentials, ManagedConnection, NewConnection } from "./authentication.js";
export type { ServerAddress } from "./client/dial.js";
export { packAny, unpackAny, type Any } from "./any.js";
export { detail, findDetail } from "./errorDetail.js";
export type {
  CallNext,
  InterceptedCall,
  InterceptedReply,
  Interceptor,
  StreamReply,
  UnaryReply,
} from "./interceptor.js";
export { Metadata, type MetadataInit, type MetadataValue } from "./metadata.js";
export type { PeerIdentity, Principal } from "./peerIdentity.js";
export type {
  Codec,
  MethodDescriptor,
  MethodKind,
  NamedCodec,
  RpcChannel,
  RpcService,
  ServiceDescriptor,
  StreamFlow,
  StreamOutput,
  StreamSink,
  StreamSource,
  UnaryChannel,
} from "./service.js";
export { RpcError, RpcStatus } from "./status.js";
export type { ErrorDetail, RpcErrorOptions, RpcStatusName } from "./status.js";
export { interceptChannel } from "./client/interceptChannel.js";
export type { MessageStream } from "./messageStream.js";
export { createService, createStub, fromPbjs } from "./pbjs.js";
export type {
  Handlers,
  PbjsMethods,
  Stub,
  TypedMethod,
  TypedService,
  TypedServiceOptions,
} from "./pbjs.js";
export type { CallerClassifier } from "./server/admission.js";
export type { ServerErrorContext } from "./server/serverErrors.js";
export { traceChannel, traceService } from "./tracing.js";
export { TlsFiles } from "./tls/tlsFiles.js";
export { createClientTlsOptions } from "./tls/tlsDirectory.js";
export type { TlsCredentials, TlsFilePaths, TlsSource } from "./tls/tlsFiles.js";
export type { ByteWriter } from "./byteWriter.js";
export type { ClientTlsOptions, ServerTlsOptions, TlsOptions } from "./tls/tlsOptions.js";
