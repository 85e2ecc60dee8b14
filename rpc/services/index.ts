/** Standard services that any server can register, and their stubs. */
export { Health_Stub, HealthMethods, Reflection_Stub, ReflectionMethods } from "./gen/services.js";
export * from "./health.js";
export * from "./reflection.js";
