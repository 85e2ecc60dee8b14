import { expect, test } from "vitest";
import { RpcStatus } from "../../../../rpc/status.js";
import { harness, whileTimePasses } from "../../../clerk/harness.js";
import type { FakeRequest } from "../../fakeNode.js";
import { CallRecorder } from "./callRecorder.js";
import { counted, createLog } from "./handMade.js";
import { checkTransactions } from "./transactions.js";

test("records each transaction once, with the final response that the client received", async () => {
  const { clerk, clock, nodes } = harness(1);
  const recorder = new CallRecorder(() => clock.now());
  const node = recorder.record("client", nodes[0]!);
  const responses = [null, { revision: 2 }, { revision: 3, results: [counted(1)] }].values();
  node.onRequest = (request: FakeRequest) => {
    const response = request.write === null ? undefined : responses.next().value;
    if (response === undefined) request.reply("OK");
    else if (response === null) request.fail(RpcStatus.UNAVAILABLE, "the connection was lost");
    else request.replyKv(response);
  };
  await whileTimePasses(clock, async () => {
    await clerk.put("a", "1");
    await clerk.delete("a");
  });
  expect(recorder.calls).toMatchObject([
    { client: "client", response: { revision: 2 } },
    { client: "client", response: { revision: 3 } },
  ]);
  checkTransactions(createLog([["a", "1"]], [["a", null]]), recorder.calls);
  await clerk.close();
});
