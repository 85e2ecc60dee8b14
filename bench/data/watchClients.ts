/** Lightweight watch clients. They share the CPU with the nodes, so they decode only the timestamp of each value. */
import { prefixRange, type WatchRequest } from "../../proto/keyValue.js";
import { watchMethod, type Init } from "../../proto/keyValueCodecs.js";
import { MessageReader } from "../../rpc/protobuf/messageReader.js";
import { MprpcChannel } from "../../rpc/mprpcChannel.js";
import { MprpcController } from "../../rpc/mprpcController.js";
import type { MethodDescriptor } from "../../rpc/api/service.js";
import { etcdType, prefixBytes } from "../kv/etcdClient.js";
import { LeanEtcdClient } from "../kv/leanEtcdClient.js";
import { readSentMs } from "./sentTime.js";

export interface Watches {
  /** Called for each reply with the timestamps of its values. An empty reply confirms that a watch has started. */
  onTimes: (sentMs: readonly number[]) => void;
  close(): void;
}

/** Opens `count` watches on `prefix`, spread over a few connections. */
export function openWatches(
  store: string,
  address: string,
  count: number,
  prefix: string,
): Watches {
  const Client = store.startsWith("etcd") ? EtcdWatches : MprpcWatches;
  return new Client(address, count, Buffer.from(prefix));
}

const connectionCount = 4;

/** Protobuf tags (field number * 8 + wire type) on the path to a value. */
type Path = readonly [events: number, entry: number, value: number];

const reader = new MessageReader(new Uint8Array(0));

function readTimestamps(bytes: Uint8Array, start: number, end: number, path: Path): number[] {
  const times: number[] = [];
  reader.open(bytes, start, end);
  for (let eventEnd = enter(path[0], end); eventEnd >= 0; eventEnd = enter(path[0], end)) {
    if (enter(path[2], enter(path[1], eventEnd)) >= 0) times.push(readSentMs(bytes, reader.pos));
    reader.pos = eventEnd;
  }
  return times;
}

/** Seeks to the content of the next field with `tag`. Returns its end offset, or -1 if there is none before `end`. */
function enter(tag: number, end: number): number {
  while (reader.pos < end) {
    const found = reader.uint32();
    if (found === tag) return reader.uint32() + reader.pos;
    reader.skipType(found & 7);
  }
  return -1;
}

class MprpcWatches implements Watches {
  onTimes: Watches["onTimes"] = () => {};
  readonly #channels: MprpcChannel[];
  #closed = false;

  constructor(address: string, count: number, prefix: Uint8Array) {
    const { hostname: host, port } = new URL(`http://${address}`);
    const node = { host, port: Number(port) };
    this.#channels = Array.from({ length: connectionCount }, () => new MprpcChannel(node));
    for (let i = 0; i < count; i++) this.#watch(this.#channels[i % connectionCount]!, prefix);
  }

  #watch(channel: MprpcChannel, prefix: Uint8Array): void {
    const controller = new MprpcController();
    const flow = channel.callStream(
      timesMethod,
      controller,
      { ranges: [prefixRange(prefix)] },
      {
        onMessage: (times, cost) => {
          this.onTimes(times);
          flow.grant(cost);
        },
        onEnd: () => {
          if (!this.#closed) throw controller.error();
        },
      },
    );
  }

  close(): void {
    this.#closed = true;
    for (const channel of this.#channels) channel.close();
  }
}

const watchReplyPath: Path = [26, 10, 18];
const decodePart = (bytes: Uint8Array, start: number, end: number): number[] =>
  readTimestamps(bytes, start, end, watchReplyPath);

const timesMethod: MethodDescriptor<Init<WatchRequest>, number[]> = {
  ...watchMethod,
  response: {
    encode: () => {},
    decode: (bytes) => decodePart(bytes, 0, bytes.length),
    decodePart,
  },
};

const watchRequest = etcdType("WatchRequest");
const watchResponsePath: Path = [90, 18, 42];

class EtcdWatches implements Watches {
  onTimes: Watches["onTimes"] = () => {};
  readonly #clients: LeanEtcdClient[];

  constructor(address: string, count: number, prefix: Uint8Array) {
    const { key, end: range_end } = prefixRange(prefix);
    const create = watchRequest.encode({ create_request: { key, range_end } }).finish();
    const { hostname, port } = new URL(`http://${address}`);
    this.#clients = Array.from(
      { length: connectionCount },
      () => new LeanEtcdClient(hostname, Number(port)),
    );
    const streams = this.#clients.map((client) => {
      const replies = new Replies((times) => this.onTimes(times));
      return client.watch((chunk) => replies.add(chunk));
    });
    for (let i = 0; i < count; i++) streams[i % connectionCount]!(create);
  }

  close(): void {
    for (const client of this.#clients) void client.close();
  }
}

/** Extracts the values from a stream of replies. */
class Replies {
  readonly #onTimes: Watches["onTimes"];
  /** Buffered chunks of an incomplete message. */
  #parts: Buffer[] = [];
  #bytes = 0;
  /** Bytes required to complete the next message. */
  #needed = prefixBytes;

  constructor(onTimes: Watches["onTimes"]) {
    this.#onTimes = onTimes;
  }

  add(chunk: Buffer): void {
    this.#bytes += chunk.length;
    if (this.#bytes < this.#needed) return void this.#parts.push(Buffer.from(chunk));
    const data = this.#parts.length === 0 ? chunk : Buffer.concat([...this.#parts, chunk]);
    let position = 0;
    for (;;) {
      const rest = data.length - position;
      this.#needed = prefixBytes + (rest < prefixBytes ? 0 : data.readUInt32BE(position + 1));
      if (rest < this.#needed) break;
      const start = position + prefixBytes;
      position += this.#needed;
      this.#onTimes(readTimestamps(data, start, position, watchResponsePath));
    }
    this.#bytes = data.length - position;
    this.#parts = this.#bytes > 0 ? [Buffer.from(data.subarray(position))] : [];
  }
}
