import { expect, test } from "vitest";
import { WatchResponseCodec } from "../../../kvserver/etcd/gen/services.js";
import { EventsResponse } from "../../../kvserver/etcd/quickResponse.js";
import type { Store } from "../../../kvserver/etcd/store.js";
import { WatchStream } from "../../../kvserver/etcd/watchStream.js";
import { noBytes } from "../../../lib/bytes.js";
import { Outcome } from "../../../proto/keyValue.js";
import type { StreamOutput, StreamSource } from "../../../rpc/api/service.js";
import { MprpcController } from "../../../rpc/mprpcController.js";
import { ByteWriter } from "../../../rpc/protobuf/byteWriter.js";
import { comparable } from "./caller.js";

const revision = 5;

/** A store watch without events. Like the real one, it sends nothing under backpressure. */
class SilentWatch implements StreamSource {
  #output: StreamOutput | null = null;

  start(output: StreamOutput): void {
    this.#output = output;
    this.sendProgress();
  }

  sendProgress(reached = revision): void {
    if (!this.#output!.ready) return;
    this.#output!.send({ outcome: Outcome.ok, revision: reached, events: [], history: noBytes });
  }

  onReady(): void {}

  onStopped(): void {}
}

/** A watch whose start revision is compacted. It cannot report that under backpressure. */
class CompactedWatch extends SilentWatch {
  override start(output: StreamOutput): void {
    output.end();
  }
}

function storeWith(watch: StreamSource): Store {
  return {
    revision,
    header: (at = revision) => ({ revision: BigInt(at) }),
    writeHeader: (writer: ByteWriter, at: number) =>
      WatchResponseCodec.encode({ header: { revision: BigInt(at) } }, writer),
    hasWatchCapacity: true,
    watch: () => watch,
    kvServer: {
      machine: { data: { floor: 4, changesFloor: 3 } },
      watches: { canBegin: true, sendProgress: (each: SilentWatch) => each.sendProgress() },
    },
  } as unknown as Store;
}

const key = Buffer.from("key");
const create = { key, range_end: noBytes, start_revision: 0n, watch_id: 0n, filters: [] };

async function* streamOf(...requests: object[]): AsyncGenerator<never, void, undefined> {
  yield* requests as never[];
}

/** Decodes a response as the client would. */
function received(response: unknown): unknown {
  if (!(response instanceof EventsResponse)) return comparable(response);
  const writer = new ByteWriter();
  response.write(writer);
  return comparable(WatchResponseCodec.decode(writer.take()));
}

/** Returns the responses sent to a client that initially applies backpressure. */
async function sentLater(watch: StreamSource): Promise<unknown[]> {
  const requests = streamOf({ create_request: create }, { progress_request: {} });
  const stream = new WatchStream(storeWith(watch), new MprpcController(), requests);
  const sent: unknown[] = [];
  const output = { ready: false, send: (each: unknown) => sent.push(received(each)), end() {} };
  stream.start(output);
  await new Promise((resolve) => setImmediate(resolve));
  expect(sent).toEqual([]);
  output.ready = true;
  stream.onReady();
  return sent;
}

const created = { header: { revision }, created: true };
const progress = { header: { revision }, watch_id: -1 };

test("a slow client gets its progress notification as soon as it resumes reading", async () => {
  expect(await sentLater(new SilentWatch())).toEqual([created, progress]);
});

test("a slow client is notified that its start revision is compacted", async () => {
  const canceled = { header: {}, canceled: true, compact_revision: 4 };
  expect(await sentLater(new CompactedWatch())).toEqual([created, canceled, progress]);
});

test.each([
  { progress_notify: true, notices: [{ header: { revision: 9 }, watch_id: 7 }] },
  { progress_notify: false, notices: [] },
])(
  "an idle watch gets progress notifications only on request: progress_notify $progress_notify",
  async ({ progress_notify, notices }) => {
    const watch = new SilentWatch();
    const requests = streamOf({ create_request: { ...create, watch_id: 7n, progress_notify } });
    const stream = new WatchStream(storeWith(watch), new MprpcController(), requests);
    const sent: unknown[] = [];
    stream.start({ ready: true, send: (each: unknown) => sent.push(received(each)), end() {} });
    await new Promise((resolve) => setImmediate(resolve));
    // The store reports progress every few seconds.
    watch.sendProgress(9);
    expect(sent).toEqual([{ ...created, watch_id: 7 }, ...notices]);
  },
);
