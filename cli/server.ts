export { command } from "./server/serverCommand.js";
