/** Serves an `RpcProvider`'s services to gRPC clients. */
export { GrpcServer, type GrpcServerOptions } from "./grpcServer.js";
export { GrpcReflection } from "./reflection.js";
