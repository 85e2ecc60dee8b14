import { realEnvironment } from "../../lib/environment.js";
import { getScheduler } from "../../lib/scheduler.js";

/** Sockets exist only in real time, so all connections share the budget of this thread's jobs. */
export const scheduler = getScheduler(realEnvironment);
