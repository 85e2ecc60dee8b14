/**
 * Health checks and reflection, which any server can register, with their messages and a stub for health checks.
 * @module
 */
export type {
  GetSchemaRequest,
  GetSchemaResponse,
  HealthCheckRequest,
  HealthCheckResponse,
  ListServicesResponse,
  MethodInfo,
  ServiceInfo,
} from "./gen/messages.js";
export { Health_Stub } from "./gen/services.js";
export * from "./health.js";
export * from "./reflection.js";
