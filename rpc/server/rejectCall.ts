import type { MprpcController } from "../mprpcController.js";
import type { RpcStatus } from "../status.js";

/** Completes a handler's call with an error status and message instead of a response. */
export function rejectCall(
  controller: MprpcController,
  done: (response: unknown) => void,
  status: RpcStatus,
  text: string,
): void {
  controller.setFailed(text, status);
  done(null);
}
