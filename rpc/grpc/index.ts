/** Serves an `RpcProvider`'s services to gRPC and HTTP clients, and calls gRPC servers. */
export { GrpcChannel, type GrpcChannelOptions } from "./grpcChannel.js";
export { GrpcServer, type GrpcServerOptions } from "./grpcServer.js";
export { HttpError } from "../http/httpError.js";
export { HttpGateway, type HttpGatewayOptions, type HttpPage } from "../http/httpGateway.js";
export { GrpcReflection } from "./reflection.js";
