import { expect, onTestFinished, test } from "vitest";
import { Outcome } from "../../../proto/keyValue.js";
import { writeMethod, writeResultEntry } from "../../../proto/keyValueCodecs.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { bytes } from "../../support/bytes.js";
import { roundTrip } from "../../support/encoding.js";
import { eventually } from "../../support/eventually.js";
import { expectCollected } from "../../support/memory.js";
import { connection, SecuredServer } from "./securedServer.js";

// Otherwise decoded requests survive scavenges, and V8 grows the young generation to its limit.
test("a write that waits for its commit does not retain its decoded request", async () => {
  const node = await SecuredServer.start();
  onTestFinished(() => node.stop());
  const replies: unknown[] = [];
  const done = (reply: unknown): void => void replies.push(reply);
  const send = (): WeakRef<object> => {
    const operations = [{ key: bytes("key"), value: bytes("value") }];
    const request = roundTrip(writeMethod.request, { operations });
    const controller = new MprpcController();
    controller.origin = connection();
    node.server.kvServer.store.txn(request, controller, { format: writeResultEntry }, done);
    return new WeakRef(request.operations!);
  };

  node.disk.stall();
  try {
    await expectCollected([send()]);
    expect(replies).toEqual([]);
  } finally {
    node.disk.resume();
  }
  await eventually("the reply", async () => replies.length > 0);
  expect(replies).toMatchObject([{ outcome: Outcome.ok }]);
});
