import { once } from "node:events";
import { connect, type ClientHttp2Session } from "node:http2";
import { buffer } from "node:stream/consumers";
import { expect, test } from "vitest";
import { Prng } from "../../support/prng.js";
import { closeLater } from "../support.js";
import { sendReply, TestServer, type TestRequest } from "./support.js";

function client(port: number, options: Parameters<typeof connect>[1] = {}): ClientHttp2Session {
  const session = connect(`http://127.0.0.1:${port}`, options);
  closeLater(() => session.destroy());
  return session;
}

test("node:http2 sends and receives concurrent bodies of any size", async () => {
  const server = await TestServer.start();
  const session = client(server.port, { settings: { initialWindowSize: 20_000 } });
  const prng = new Prng(1);
  const bodies = Array.from({ length: 200 }, () =>
    Buffer.alloc(Math.floor(65_535 ** prng.float()), prng.int(0, 255)),
  );
  const responses = bodies.map((body) => {
    const stream = session.request({ ":method": "POST" });
    stream.end(body);
    return buffer(stream);
  });
  for (const [index, body] of bodies.entries())
    expect(body.equals(await responses[index]!)).toBe(true);
});

test("any valid header value is decoded, including Huffman-coded ones", async () => {
  const requests: TestRequest[] = [];
  const server = await TestServer.start({}, (request) => {
    requests.push(request);
    sendReply(request.stream, Buffer.from("x"));
  });
  // With a header table size of 0, the client verifies that the server uses no dynamic table.
  const session = client(server.port, { settings: { headerTableSize: 0 } });
  const characters = Array.from({ length: 256 }, (_, code) => String.fromCharCode(code));
  const valid = characters.filter((character) => /[\t -~\x80-\xff]/.test(character));
  // Pad with common letters, so that the client chooses Huffman coding.
  const texts = valid.map((character) => `${"e".repeat(20)}${character}e`);
  const stream = session.request({ ":method": "POST", text: texts });
  stream.end();
  const [response, fields] = await Promise.all([
    once(stream, "response"),
    once(stream, "trailers"),
  ]);
  expect(response[0]).toMatchObject({ ":status": 200, "content-type": "application/grpc" });
  expect(fields[0]).toMatchObject({ "grpc-status": "0" });
  expect(requests[0]!.headers.filter((_, at, list) => list[at - 1] === "text")).toEqual(texts);
});
