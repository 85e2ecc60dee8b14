/** Serves an `RpcProvider`'s services to gRPC and HTTP clients. */
export { GrpcServer, type GrpcServerOptions } from "./grpcServer.js";
export { HttpError } from "../http/httpError.js";
export { HttpGateway, type HttpGatewayOptions, type HttpPage } from "../http/httpGateway.js";
export { GrpcReflection } from "./reflection.js";
