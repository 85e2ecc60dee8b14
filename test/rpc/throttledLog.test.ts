import { expect, test, vi } from "vitest";
import { createCallErrorLogger } from "../../rpc/throttledLog.js";

test.each([
  ["RPC call failed", "10.0.0.1:1", "kv.Get"],
  ["RPC authentication failed", "10.0.0.1:1", "classifyCaller"],
  ["RPC connection error", "10.0.0.1:1", ""],
  ["RPC server error", "", ""],
])("the log says what has failed: %s", (text, peer, method) => {
  const [warn, err] = [vi.fn<() => void>(), new Error("cause")];
  createCallErrorLogger({ warn }, "RPC")(err, { peer, method });
  expect(warn).toHaveBeenCalledWith({ err, peer, method }, text);
});
