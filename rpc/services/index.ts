/**
 * Health checks and reflection, which any server can register, with their stubs and messages.
 * @module
 */
export type {
  GetSchemaRequest,
  GetSchemaResponse,
  HealthCheckRequest,
  HealthCheckResponse,
  ListServicesRequest,
  ListServicesResponse,
  MethodInfo,
  ServiceInfo,
} from "./gen/messages.js";
export { Health_Stub, HealthMethods, Reflection_Stub, ReflectionMethods } from "./gen/services.js";
export * from "./health.js";
export * from "./reflection.js";
