/** An Error in place of a reply fails the call, however the handler delivers it. */

import { runInNewContext } from "node:vm";
import { describe, expect, test } from "vitest";
import {
  RpcError,
  RpcStatus,
  type Interceptor,
  type RpcProviderOptions,
  type RpcService,
} from "../../../rpc/index.js";
import { TestService, TestService_Stub } from "../grpc/interop/gen/services.js";
import { openChannel, serve } from "../support.js";

type Reply = () => never;

const services: Record<string, (reply: Reply) => RpcService> = {
  returns: (reply) => Object.assign(new (class extends TestService {})(), { UnaryCall: reply }),
  "resolves to": (reply) => services["returns"]!((async () => reply()) as Reply),
  "calls done with": (reply) => ({
    descriptor: services["returns"]!(reply).descriptor,
    callMethod: (_method, _controller, _request, done) => done(reply()),
  }),
};

const denied = (): RpcError => new RpcError(RpcStatus.PERMISSION_DENIED, "denied");
const retry: Interceptor = (next) => (each) => next(each).catch(() => next(each));

describe.each(Object.entries(services))("a handler that %s", (_, createHandler) => {
  async function call(reply: () => unknown, options: RpcProviderOptions = {}) {
    const { port } = await serve([createHandler(reply as Reply)], options);
    return new TestService_Stub(openChannel(port)).UnaryCall({});
  }

  test("an RpcError fails the call with its status", async () => {
    await expect(call(denied)).rejects.toMatchObject({ code: "PERMISSION_DENIED" });
  });

  test("an Error of another realm, as under Jest, fails the call without disclosing it", async () => {
    await expect(call(() => runInNewContext('new Error("secret")'))).rejects.toMatchObject({
      code: "INTERNAL",
      message: "the handler failed",
    });
  });

  test("an error lets an interceptor catch it and retry", async () => {
    const replies = [denied(), { payload: { body: Buffer.from("second") } }];
    const reply = await call(() => replies.shift(), { interceptors: [retry] });
    expect(reply.payload?.body).toHaveLength(6);
  });

  test("a reply with an Error in a field succeeds", async () => {
    const payload = Object.assign(new Error("kept"), { body: Buffer.from("body") });
    expect((await call(() => ({ payload }))).payload?.body).toHaveLength(4);
  });
});
