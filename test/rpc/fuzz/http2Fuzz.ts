/** Sends mutated HTTP/2 to a server. Each input is sent twice: in one write and in chunks. */

import { Setting } from "../../../rpc/http2/frames.js";
import {
  flag,
  frame,
  noContent,
  post,
  preface,
  request,
  setting,
  TestServer,
  type,
  uint32,
} from "../http2/support.js";
import { rawClient, until } from "../support.js";
import { mutate } from "./mutate.js";
import { inputPrng } from "./providerFuzz.js";

const hello = Buffer.from("hello");
const fields = Buffer.from("\x40\x01a\x011\x40\x82\x1d\x7f\x011\x10\x01b\x011", "latin1");
const listParts = [frame(type.headers, flag.padded, 1, Buffer.from([1, ...post, 0]))];

/** Each stream is a list of frames. */
const corpus: readonly (readonly Buffer[])[] = [
  [request(1, hello), request(3, Buffer.alloc(300)), request(5)],
  [
    ...listParts,
    frame(type.continuation, 0, 1, fields),
    frame(type.continuation, flag.endHeaders, 1, Buffer.of(0xbe)),
    frame(type.data, flag.padded, 1, Buffer.from("\x02abc\0\0")),
    frame(type.headers, flag.endHeaders | flag.end, 1, Buffer.of(0xbe, 0xbf)),
    frame(
      type.headers,
      flag.endHeaders | flag.end,
      3,
      Buffer.concat([Buffer.of(0x3f, 9), post, fields]),
    ),
  ],
  [
    setting(Setting.INITIAL_WINDOW_SIZE, 3),
    request(1, hello),
    frame(type.window, 0, 1, uint32(1)),
    frame(type.ping, 0, 0, Buffer.alloc(8, 1)),
    setting(Setting.INITIAL_WINDOW_SIZE, 100),
    frame(type.priority, 0, 3, Buffer.from([0, 0, 0, 1, 9])),
    request(3, hello),
    frame(type.reset, 0, 3, uint32(8)),
    frame(type.settings, flag.ack, 0, noContent),
    frame(type.goAway, 0, 0, Buffer.alloc(8)),
  ],
];

/** Number of concurrent connections, each to its own server. */
const lanes = 8;

/**
 * Chunking must not change the effect of an input, and each request must complete exactly once.
 * @throws Error that names the input.
 */
export async function fuzzHttp2(seed: number, inputs: number): Promise<void> {
  let next = 0;
  const run = async (): Promise<void> => {
    const server = await TestServer.start();
    while (next < inputs) await fuzzOne(server, seed, next++);
  };
  await Promise.all(Array.from({ length: lanes }, run));
}

async function fuzzOne(server: TestServer, seed: number, index: number): Promise<void> {
  const { chunks: pieces, kinds } = mutate(corpus, inputPrng(seed, index));
  const bytes = Buffer.concat(pieces);
  const atOnce = await effect(server, [Buffer.concat([preface, bytes])]);
  const inPieces = await effect(server, [preface, ...pieces]);
  const what = `seed ${seed}, input ${index} (${kinds.join(", ")}): ${bytes.toString("hex")}`;
  if (atOnce !== inPieces)
    throw new Error(`${what}\nin one write ${atOnce}\nin chunks ${inPieces}`);
  if (server.requests.some(({ ended, wasReset }) => ended === wasReset))
    throw new Error(`${what}\na request did not complete exactly once: ${atOnce}`);
}

/** Sends the chunks on one connection, and returns what the server observed. */
async function effect(server: TestServer, pieces: readonly Buffer[]): Promise<string> {
  server.requests.length = 0;
  server.endings.length = 0;
  const client = await rawClient(server.port);
  for (const piece of pieces) {
    client.send(piece);
    if (pieces.length > 1) await new Promise((resolve) => setImmediate(resolve));
  }
  client.socket.end();
  await until(() => server.endings.length === 1, "the end of the connection");
  client.socket.destroy();
  const requests = server.requests.map(({ headers, body, ended }) => [
    headers,
    body.toString("hex"),
    ended,
  ]);
  return JSON.stringify([requests, server.endings[0]?.message]);
}
