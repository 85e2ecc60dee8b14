/**
 * Serves an `RpcProvider`'s services to gRPC and Connect clients.
 * @module
 */
export { GrpcServer, type GrpcServerOptions } from "./grpcServer.js";
export { HttpError } from "../http/httpError.js";
export type { HttpOptions } from "../http/httpGateway.js";
export { HttpBody, type HttpPage } from "../http/pageCall.js";
export { GrpcReflection } from "./grpcReflection.js";
