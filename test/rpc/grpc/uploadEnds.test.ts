/** The frames with which the server confirms the end of an upload. */

import { createConnectTransport, createGrpcTransport } from "@connectrpc/connect-node";
import { describe, expect, test } from "vitest";
import { MprpcController } from "../../../rpc/index.js";
import { flag, frame, FrameClient, noContent, type, uint32 } from "../http2/support.js";
import { echo, echoMethod, join, joinMethod, keys, Upload } from "../requestSupport.js";
import { collect, Feed } from "../streamSupport.js";
import { until } from "../support.js";
import { openConnectNodeChannel } from "./peers.js";
import { framed, postTo, startGrpc } from "./support.js";

const end = (id: number): Buffer => frame(type.data, flag.end, id, noContent);
const cancel = (id: number): Buffer => frame(type.reset, 0, id, uint32(8));

function open(id: number, path: string): Buffer {
  const literals = Object.entries({ ":scheme": "http", ...postTo(path) }).map(([name, value]) =>
    Buffer.from([0, name.length, ...Buffer.from(name), value.length, ...Buffer.from(value)]),
  );
  return frame(type.headers, flag.endHeaders, id, Buffer.concat(literals));
}

/** Starts the uploads with the stream IDs 1, 3 and 5. */
async function startUploads() {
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
  const client = await FrameClient.connect(port);
  for (const id of [1, 3, 5])
    client.send(open(id, "/test.Upload/Join"), frame(type.data, 0, id, framed(noContent)));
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

test("a unary call ends without a ping", async () => {
  const { port } = await startGrpc({}, new Feed());
  const client = await FrameClient.connect(port);
  client.send(open(1, "/test.Feed/Get"), frame(type.data, flag.end, 1, framed(noContent)));
  await until(() => client.frames.some((it) => it.type === type.data), "the reply");
  expect(client.frames.filter((it) => it.type === type.ping && it.flags === 0)).toEqual([]);
});

describe.each([
  ["gRPC", createGrpcTransport],
  ["Connect", createConnectTransport],
])("an upload from connect-node over %s", (_protocol, createTransport) => {
  describe.each([joinMethod, echoMethod])("to a $kind method", (method) => {
    test.each([
      ["finishes", "saved"],
      ["is aborted", "canceled"],
      ["has a source that throws", "canceled"],
    ])("that %s is %s", async (ending, expected) => {
      const { service, port } = await startGrpc({}, new Upload());
      let outcome = "not started";
      service.join = async (requests) => {
        try {
          for await (const _ of requests) outcome = "running";
          outcome = "saved";
        } catch {
          outcome = "canceled";
        }
        return {};
      };
      service.echo = async function* (requests, controller) {
        yield await service.join(requests, controller);
      };
      const channel = openConnectNodeChannel(port, (options) =>
        createTransport({ ...options, httpVersion: "2" }),
      );
      const controller = new MprpcController();
      async function* parts() {
        yield* keys("part");
        await until(() => outcome === "running", "the first part");
        if (ending === "has a source that throws") throw new Error("the file can't be read");
        if (ending === "finishes") return;
        controller.startCancel();
        await until(() => outcome !== "running", "the end of the handler");
      }
      if (method === echoMethod) await collect(echo(channel, parts(), controller));
      else await join(channel, parts(), controller).catch(() => {});
      await until(() => outcome !== "running", "the end of the handler");
      expect(outcome).toBe(expected);
    });
  });
});
