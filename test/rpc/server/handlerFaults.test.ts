import { describe, expect, test } from "vitest";
import { RpcError, RpcStatus, type MprpcController } from "../../../rpc/index.js";
import { kvServerRpc_Stub } from "../../support/kvServerRpc.js";
import { openChannel, startProvider } from "../support.js";

/**
 * Plain JavaScript handlers can return values that violate their types. Such a call fails without affecting the
 * provider, the connection or other calls.
 */

/** Casts a value to bypass the type checker. */
function unsafeCast(value: unknown): never {
  return value as never;
}

const unencodable = { code: "INTERNAL", message: "failed to encode reply" };

const faults: [string, (controller: MprpcController) => unknown, object][] = [
  [
    "metadata that is not an object",
    (controller) => {
      controller.replyMetadata = unsafeCast(7);
      return {};
    },
    { code: "INTERNAL", message: "the handler failed" },
  ],
  [
    "an error detail whose value is a string",
    () => {
      const details = unsafeCast([{ type: "a.B", value: "no bytes" }]);
      throw new RpcError(RpcStatus.NOT_FOUND, "none", { details });
    },
    unencodable,
  ],
  [
    "undefined as the error text",
    (controller) => {
      controller.setFailed(unsafeCast(undefined), RpcStatus.NOT_FOUND);
      return null;
    },
    { code: "NOT_FOUND", message: "NOT_FOUND" },
  ],
  [
    "the name of a status instead of its number",
    (controller) => {
      controller.setFailed("none", unsafeCast("NOT_FOUND"));
      return null;
    },
    { code: "UNKNOWN", message: "none" },
  ],
  [
    "an unknown status, thrown",
    () => {
      throw new RpcError(unsafeCast(-1.5), "none");
    },
    { code: "UNKNOWN", message: "none" },
  ],
];

describe("a handler that responds with", () => {
  test.each(faults)("%s", async (_name, handler, outcome) => {
    const { service, provider, stub } = await startProvider();
    await stub.Get({});
    service.put = (_request, controller) => handler(controller);
    for (let round = 0; round < 3; round++) {
      await expect(stub.PutAppend({})).rejects.toMatchObject(outcome);
    }
    await stub.Get({});
    expect(provider.connections).toBe(1);
  });

  test("a rejection without a reason, which is reported", async () => {
    const { port, service, errors } = await startProvider();
    service.put = () => new Promise((_, reject) => reject());
    const put = new kvServerRpc_Stub(openChannel(port)).PutAppend({});
    await expect(put).rejects.toMatchObject({ code: "INTERNAL", message: "the handler failed" });
    expect(errors).toEqual([new Error("undefined")]);
  });
});
