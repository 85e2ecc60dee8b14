/** The frames with which the server confirms the end of an upload from grpc-js. */

import { expect, test } from "vitest";
import { flag, frame, FrameClient, noContent, type, uint32 } from "../http2/support.js";
import { Upload } from "../requestSupport.js";
import { until } from "../support.js";
import { framed, postTo, startGrpc } from "./support.js";

const end = (id: number): Buffer => frame(type.data, flag.end, id, noContent);
const cancel = (id: number): Buffer => frame(type.reset, 0, id, uint32(8));

/** Starts the uploads with the stream IDs 1, 3 and 5. */
async function startUploads(userAgent = "app/1 grpc-node-js/1.14.0") {
  const { service, port } = await startGrpc({}, new Upload());
  const outcomes: string[] = [];
  service.join = async (requests) => {
    const index = outcomes.push("running") - 1;
    try {
      for await (const _ of requests);
      outcomes[index] = "saved";
    } catch {
      outcomes[index] = "canceled";
    }
    return {};
  };
  const fields = { ":scheme": "http", ...postTo("/test.Upload/Join"), "user-agent": userAgent };
  const literals = Object.entries(fields).map(([name, value]) =>
    Buffer.from([0, name.length, ...Buffer.from(name), value.length, ...Buffer.from(value)]),
  );
  const client = await FrameClient.connect(port);
  for (const id of [1, 3, 5])
    client.send(
      frame(type.headers, flag.endHeaders, id, Buffer.concat(literals)),
      frame(type.data, 0, id, framed(noContent)),
    );
  await until(() => outcomes.length === 3, "the handlers");
  const getPings = () => client.frames.filter((it) => it.type === type.ping && it.flags === 0);
  return {
    outcomes,
    getPings,
    ack: () => frame(type.ping, flag.ack, 0, getPings().at(-1)!.content),
    async send(...frames: Buffer[]) {
      client.send(...frames);
      // The second round trip follows everything that the chunk with these frames has caused.
      await client.settled();
      await client.settled();
    },
  };
}

test("one ping is in flight, and uploads that end meanwhile share the next", async () => {
  const { send, ack, getPings, outcomes } = await startUploads();
  await send(end(1));
  await send(end(3));
  await send(end(5), frame(type.ping, flag.ack, 0, Buffer.alloc(8)));
  expect(getPings()).toHaveLength(1);
  expect(outcomes).toEqual(["running", "running", "running"]);
  await send(ack());
  expect(getPings()).toHaveLength(2);
  expect(outcomes).toEqual(["saved", "running", "running"]);
  await send(cancel(3), ack());
  expect(getPings()).toHaveLength(2);
  expect(outcomes).toEqual(["saved", "canceled", "saved"]);
});

test("resets that the acknowledgment has overtaken still cancel their uploads", async () => {
  const { send, ack, outcomes } = await startUploads();
  await send(end(1), end(3), end(5));
  await send(ack(), cancel(1));
  await send(ack(), cancel(3));
  expect(outcomes).toEqual(["canceled", "canceled", "saved"]);
});

test("the uploads of other clients end without a ping", async () => {
  const { send, getPings, outcomes } = await startUploads("grpc-go/1.70.0");
  await send(end(1), end(3), end(5));
  expect(outcomes).toEqual(["saved", "saved", "saved"]);
  expect(getPings()).toEqual([]);
});
