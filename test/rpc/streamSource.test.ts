import { expect, test } from "vitest";
import { MprpcController } from "../../rpc/mprpcController.js";
import type { StreamOutput, StreamSource } from "../../rpc/service.js";
import { toAsyncIterable } from "../../rpc/streamSource.js";
import { expectCollected } from "../support/memory.js";

class OneMessage implements StreamSource {
  start(output: StreamOutput): void {
    output.send("message");
  }

  onReady(): void {}

  onStopped(): void {}
}

async function readOne(controller: MprpcController): Promise<WeakRef<StreamSource>> {
  const source = new OneMessage();
  for await (const message of await toAsyncIterable(source, controller)) {
    expect(message).toBe("message");
    break;
  }
  return new WeakRef(source);
}

test("a call that reads sources sequentially does not retain them", async () => {
  const controller = new MprpcController();
  await expectCollected([await readOne(controller)]);
  expect(controller.isCanceled()).toBe(false);
});
