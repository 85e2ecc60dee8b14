import { describe, expect, test } from "vitest";
import { kvServerRpcMethods } from "../../../proto/index.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { RpcStatus } from "../../../rpc/status.js";
import { raftKVRpcProctoc } from "../../support/kvServerRpc.js";
import { Prng } from "../../support/prng.js";
import { VirtualClock } from "../../support/virtualClock.js";
import { reliableNetwork, SimNetwork } from "../network.js";
import { encoded, SimChannel, type Respond } from "./simChannel.js";

type Responder = (respond: Respond) => void;

/** Makes one call and returns its outcome. The server answers each copy of the request with `response`. */
function outcome(
  duplicateChance: number,
  response: Responder,
): { status: RpcStatus; heard: number } {
  const clock = new VirtualClock();
  const network = new SimNetwork(clock, new Prng(1), 2, { ...reliableNetwork, duplicateChance });
  let heard = 0;
  const channel = new SimChannel({
    clock,
    network,
    from: 0,
    to: 1,
    listener: (_method, _request, respond) => {
      heard++;
      response(respond);
      return true;
    },
    inClient: (task) => task(),
    timeoutMs: 100,
    isRejection: (reply) => Buffer.from((reply as { Err: Uint8Array }).Err).toString() === "no",
  });
  const controller = new MprpcController();
  const request = { Key: Buffer.from("k"), ClientId: new Uint8Array(), RequestId: 0 };
  channel.callMethod(kvServerRpcMethods.Get, controller, request, () => {});
  while (clock.step());
  return { status: controller.status, heard };
}

const reject: Responder = (respond) => respond(null, RpcStatus.RESOURCE_EXHAUSTED, "full");

function replying(err: string): Responder {
  const { response } = kvServerRpcMethods.Get;
  const message = raftKVRpcProctoc.GetReply.create({ Err: Buffer.from(err) });
  return (respond) => respond(encoded(response, message), RpcStatus.OK, "");
}

describe("SimChannel", () => {
  test("propagates a rejection", () => {
    expect(outcome(0, reject)).toEqual({ status: RpcStatus.RESOURCE_EXHAUSTED, heard: 1 });
    expect(outcome(0, replying("no"))).toEqual({ status: RpcStatus.OK, heard: 1 });
  });

  test("reports an unknown outcome if another copy of the request exists", () => {
    expect(outcome(1, reject)).toEqual({ status: RpcStatus.UNAVAILABLE, heard: 2 });
    expect(outcome(1, replying("no"))).toEqual({ status: RpcStatus.UNAVAILABLE, heard: 2 });
  });

  test("propagates the reply of an executed copy", () => {
    expect(outcome(1, replying("OK"))).toEqual({ status: RpcStatus.OK, heard: 2 });
  });
});
