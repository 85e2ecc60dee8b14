/** Which of several services with the same name a call reaches. */

import { once } from "node:events";
import { connect } from "node:net";
import { Readable } from "node:stream";
import { expect, test } from "vitest";
import { toRequestSource } from "../../../rpc/client/requestSource.js";
import type { MethodDescriptor, RpcChannel, RpcService } from "../../../rpc/index.js";
import { callServerStream } from "../../../rpc/messageStream.js";
import { streamsReplies, streamsRequests } from "../../../rpc/service.js";
import { callUnary } from "../../../rpc/stub.js";
import { bytes } from "../../support/bytes.js";
import { methodsOf } from "../streamSupport.js";
import { serve } from "../support.js";
import { frame } from "../wireFrames.js";

const kinds = ["unary", "server_stream", "client_stream", "bidi_stream"] as const;
const getMethods = (serviceFullName: string): MethodDescriptor[] =>
  kinds.map((kind, index) => ({ ...methodsOf("Pay")(index, kind, kind), serviceFullName }));

/** `executed` lists the service of each call that has reached a handler. */
async function offer(fullNames: readonly string[]) {
  const executed: string[] = [];
  const services = fullNames.map((fullName): RpcService => ({
    descriptor: { name: "Pay", fullName, methods: getMethods(fullName) },
    callMethod(_method, _controller, _request, done) {
      executed.push(fullName);
      done({ Value: bytes("paid") });
    },
    async *callStream() {
      executed.push(fullName);
      yield {};
    },
  }));
  return { ...(await serve(services)), executed };
}

async function call(channel: RpcChannel, method: MethodDescriptor): Promise<void> {
  const request = streamsRequests(method) ? toRequestSource(method, [{}]) : {};
  if (streamsReplies(method))
    await Readable.from(callServerStream(channel, method, request)).toArray();
  else await callUnary(channel, method, request);
}

test.each([
  ["v1.Pay", ["v1.Pay", "v2.Pay"], "v1.Pay"],
  ["v2.Pay", ["Pay", "v1.Pay", "v2.Pay"], "v2.Pay"],
  ["Pay", ["v1.Pay"], "v1.Pay"],
  ["Pay", ["v1.Pay", "Pay", "v2.Pay"], "Pay"],
])("every kind of call to %s on %j reaches %s", async (name, offered, expected) => {
  const { channel, executed } = await offer(offered);
  for (const method of getMethods(name)) await call(channel, method);
  expect(executed).toEqual(kinds.map(() => expected));
});

test.each([
  ["v2.Pay", ["v1.Pay"], "unknown"],
  ["v2.Pay", ["Pay"], "unknown"],
  ["v1.Pay", ["shop.v1.Pay"], "unknown"],
  ["Pay", ["v1.Pay", "v2.Pay"], "ambiguous"],
])("no kind of call to %s on %j is executed", async (name, offered, problem) => {
  const { channel, executed } = await offer(offered);
  const message = `${problem} service ${name}; available: ${offered.join(", ")}`;
  for (const method of getMethods(name))
    await expect(call(channel, method)).rejects.toMatchObject({ code: "UNIMPLEMENTED", message });
  // A one-way call starts before any later call on its connection.
  channel.notify(getMethods(name)[0]!, {});
  await call(channel, getMethods(offered[0]!)[0]!);
  expect(executed).toEqual([offered[0]]);
});

test.each([
  [["v1.Pay"], ["v1.Pay"]],
  [["v1.Pay", "Pay"], ["Pay"]],
  [["v1.Pay", "v2.Pay"], []],
])("a C++ client's call on %j reaches %j", async (offered, expected) => {
  const { port, executed } = await offer(offered);
  const socket = connect(port, "127.0.0.1");
  socket.write(frame({ service_name: bytes("Pay"), method_name: bytes("unary") }));
  // Protocol v1 has no status, so a rejection resets the connection.
  const hasReply = await once(socket, "data").then(Boolean, () => false);
  socket.destroy();
  expect([executed, hasReply]).toEqual([expected, expected.length > 0]);
});

test("a package inside of service_name is reported as an unknown service, not an unknown method", async () => {
  const { channel } = await offer(["v1.Pay"]);
  const method = { ...getMethods("Pay")[0]!, serviceName: "v1.Pay" };
  await expect(call(channel, method)).rejects.toThrow(/^unknown service v1.Pay$/);
});
