import { expect, test } from "vitest";
import { PendingRequests } from "../../../cluster/replica/pendingRequests.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { VirtualEnvironment } from "../../support/virtualClock.js";

test.each([
  ["", { reason: "timeout" }],
  [
    "loading a snapshot (40%)",
    {
      reason: "unavailable",
      message: "the node is loading a snapshot (40%); a write may still take effect",
    },
  ],
])(
  "a timeout is blamed on the quorum only if the node has loaded its state: %j",
  async (loading, error) => {
    const clock = new VirtualEnvironment(1);
    const requests = new PendingRequests(clock, 1_000, () => loading);
    const reply = new Promise((resolve) => requests.add(new MprpcController(), resolve));
    await clock.advance(2_000);
    expect(await reply).toMatchObject(error);
  },
);
