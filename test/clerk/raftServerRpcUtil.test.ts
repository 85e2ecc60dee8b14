import { expect, test } from "vitest";
import { RaftServerRpcUtil, type ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import { RpcStatus } from "../../rpc/index.js";

test("cached UNIMPLEMENTED results are cleared when a node restarts, since it may have been upgraded", () => {
  const channel: ServerChannel = {
    protocolVersion: 2,
    onConnected: () => {},
    callMethod: (_method, controller, _request, done) => {
      controller.setFailed("there is no such service", RpcStatus.UNIMPLEMENTED);
      done(null);
    },
    callStream: () => ({ grant: () => {} }),
    close: () => {},
  };
  const node = new RaftServerRpcUtil("10.0.0.1:1", channel);
  node.openSession(new Uint8Array(16), 100, () => {});
  expect(node.rejectsSessions).toBe(true);
  channel.onConnected();
  expect(node.rejectsSessions).toBe(false);
});
