/** The client side of the cases in gRPC's doc/interop-test-descriptions.md, under the same names. */

import assert from "node:assert/strict";
import { MprpcController, type RpcChannel } from "../../../../rpc/index.js";
import { MessageQueue } from "../../../../rpc/streams/messageQueue.js";
import type { grpc } from "./gen/messages.js";
import { TestService_Stub, UnimplementedService_Stub } from "./gen/services.js";
import { echoedHeader, echoedTrailer, withPayload } from "./service.js";

type StreamRequest = grpc.testing.StreamingOutputCallRequest.$Properties;
type Reply = Pick<grpc.testing.SimpleResponse, "payload">;

export interface InteropClient {
  readonly stub: TestService_Stub;
  /** Compresses its requests with gzip. */
  readonly gzipStub: TestService_Stub;
  readonly unimplemented: UnimplementedService_Stub;
}

export function createInteropClient(open: (gzip: boolean) => RpcChannel): InteropClient {
  const channel = open(false);
  return {
    stub: new TestService_Stub(channel),
    gzipStub: new TestService_Stub(open(true)),
    unimplemented: new UnimplementedService_Stub(channel),
  };
}

const requestSizes = [27_182, 8, 1_828, 45_904];
const replySizes = [31_415, 9, 2_653, 58_979];
const large = { ...withPayload(271_828), response_size: 314_159 };
const yes = { value: true };

const getSize = (reply: Reply | undefined) => reply?.payload?.body?.length;

async function readSizes(replies: AsyncIterable<Reply>): Promise<unknown[]> {
  const sizes = [];
  for await (const reply of replies) sizes.push(getSize(reply));
  return sizes;
}

async function callLarge(stub: TestService_Stub, extra = {}, controller?: MprpcController) {
  assert.equal(getSize(await stub.UnaryCall({ ...large, ...extra }, controller)), 314_159);
}

const createRound = (index: number): StreamRequest => ({
  ...withPayload(requestSizes[index]!),
  response_parameters: [{ size: replySizes[index]! }],
});

/** A request stream that stays open until it is ended. */
function openRequests<T>(...first: T[]): MessageQueue<T> {
  const requests = new MessageQueue<T>(() => {});
  for (const request of first) requests.push(request, 0);
  return requests;
}

export const interopCases: Readonly<Record<string, (client: InteropClient) => Promise<void>>> = {
  async empty_unary({ stub }) {
    assert.deepEqual({ ...(await stub.EmptyCall({})) }, {});
  },

  large_unary: ({ stub }) => callLarge(stub),

  async client_streaming({ stub }) {
    const reply = await stub.StreamingInputCall(requestSizes.map(withPayload));
    assert.equal(reply.aggregated_payload_size, 74_922);
  },

  async server_streaming({ stub }) {
    const response_parameters = replySizes.map((size) => ({ size }));
    assert.deepEqual(
      await readSizes(stub.StreamingOutputCall({ response_parameters })),
      replySizes,
    );
  },

  // Compression is chosen per channel, and handlers can't see it. The next four cases therefore check that compressed
  // messages arrive intact, and omit the probes of the compressed flag.
  async client_compressed_unary({ stub, gzipStub }) {
    await callLarge(gzipStub, { expect_compressed: yes });
    await callLarge(stub);
  },

  async server_compressed_unary({ stub, gzipStub }) {
    await callLarge(gzipStub, { response_compressed: yes });
    await callLarge(stub);
  },

  async client_compressed_streaming({ gzipStub }) {
    const reply = await gzipStub.StreamingInputCall([27_182, 45_904].map(withPayload));
    assert.equal(reply.aggregated_payload_size, 73_086);
  },

  async server_compressed_streaming({ gzipStub }) {
    const response_parameters = [{ size: 31_415, compressed: yes }, { size: 92_653 }];
    const replies = gzipStub.StreamingOutputCall({ response_parameters });
    assert.deepEqual(await readSizes(replies), [31_415, 92_653]);
  },

  async ping_pong({ stub }) {
    const requests = openRequests<StreamRequest>();
    const replies = stub.FullDuplexCall(requests);
    for (const [index, size] of replySizes.entries()) {
      requests.push(createRound(index), 0);
      assert.equal(getSize((await replies.next()).value), size);
    }
    requests.end();
    assert.deepEqual(await readSizes(replies), []);
  },

  async empty_stream({ stub }) {
    assert.deepEqual(await readSizes(stub.FullDuplexCall([])), []);
  },

  async custom_metadata({ stub }) {
    const bytes = Buffer.of(0xab, 0xab, 0xab);
    const metadata = { [echoedHeader]: "test_initial_metadata_value", [echoedTrailer]: bytes };
    const [unary, stream] = [new MprpcController({ metadata }), new MprpcController({ metadata })];
    await callLarge(stub, {}, unary);
    const request = { ...withPayload(271_828), response_parameters: [{ size: 314_159 }] };
    assert.deepEqual(await readSizes(stub.FullDuplexCall([request], stream)), [314_159]);
    for (const { replyMetadata, trailingMetadata } of [unary, stream]) {
      assert.equal(replyMetadata.get(echoedHeader), metadata[echoedHeader]);
      assert.deepEqual(trailingMetadata.getBytes(echoedTrailer), bytes);
    }
  },

  async status_code_and_message({ stub }) {
    const response_status = { code: 2, message: "test status message" };
    const expected = { code: "UNKNOWN", message: response_status.message };
    await assert.rejects(stub.UnaryCall({ response_status }), expected);
    await assert.rejects(readSizes(stub.FullDuplexCall([{ response_status }])), expected);
  },

  async special_status_message({ stub }) {
    const message = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP 😈\t\n";
    const reply = stub.UnaryCall({ response_status: { code: 2, message } });
    await assert.rejects(reply, { code: "UNKNOWN", message });
  },

  unimplemented_method: ({ stub }) =>
    assert.rejects(stub.UnimplementedCall({}), { code: "UNIMPLEMENTED" }),

  unimplemented_service: ({ unimplemented }) =>
    assert.rejects(unimplemented.UnimplementedCall({}), { code: "UNIMPLEMENTED" }),

  async cancel_after_begin({ stub }) {
    await stub.EmptyCall({});
    const controller = new MprpcController();
    const reply = stub.StreamingInputCall(openRequests<never>(), controller);
    setImmediate(() => controller.startCancel());
    await assert.rejects(reply, { code: "CANCELLED" });
  },

  async cancel_after_first_response({ stub }) {
    const replies = stub.FullDuplexCall(openRequests(createRound(0)));
    assert.equal(getSize((await replies.next()).value), replySizes[0]);
    replies.cancel();
    await assert.rejects(replies.next(), { code: "CANCELLED" });
  },

  async timeout_on_sleeping_server({ stub }) {
    await stub.EmptyCall({});
    const replies = stub.FullDuplexCall(openRequests(withPayload(27_182)), { timeoutMs: 1 });
    await assert.rejects(replies.next(), { code: "DEADLINE_EXCEEDED" });
  },
};
