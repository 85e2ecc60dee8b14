import { expect, test } from "vitest";
import { RaftServerRpcUtil, type ServerChannel } from "../../clerk/raftServerRpcUtil.js";
import { RequestError } from "../../cluster/requestError.js";

test("a rejection of sessions is forgotten when a node restarts, since it may have been upgraded", () => {
  const channel: ServerChannel = {
    protocolVersion: 2,
    onConnected: () => {},
    callMethod: (_method, controller, _request, done) => {
      controller.setThrown(RequestError.of("unsupported", "no sessions"));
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
