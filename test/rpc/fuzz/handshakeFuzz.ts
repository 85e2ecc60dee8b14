/** Sends mutated ClientHellos, mixed with plaintext requests, to a port that accepts both. */

import { connect as connectTls } from "node:tls";
import { MprpcChannel } from "../../../rpc/index.js";
import { callUnary } from "../../../rpc/stub.js";
import { TestPki } from "../../support/certificates.js";
import { kvServerRpcMethods } from "../../support/kvServerRpc.js";
import { rawClient, rawServer, settled } from "../support.js";
import { readCorpus } from "./corpus.js";
import { mutate } from "./mutate.js";
import { inputPrng } from "./providerFuzz.js";
import { limits, LocalTarget } from "./target.js";

const batchInputs = 32;

/**
 * After each batch, a TLS client and a plaintext client must both be served. The connection limit is low, so a leaked
 * connection count would block them.
 * @throws Error that names the first input of the failing batch.
 */
export async function fuzzHandshakes(seed: number, inputs: number): Promise<void> {
  const pki = new TestPki();
  const target = await LocalTarget.start({
    ...limits,
    tls: pki.serverTls({
      allowPlain: true,
      credentials: pki.mutualTls().credentials,
      requestCert: true,
    }),
    maxConnections: 2 * batchInputs,
    tlsHandshakeTimeoutMs: 60_000,
  });
  try {
    const hello = await clientHello();
    const plain = readCorpus().requests;
    const corpus = plain.flatMap((frames) => [[hello], [hello, ...frames], [...frames, hello]]);
    for (let first = 0; first < inputs; first += batchInputs) {
      const indexes = Array.from({ length: batchInputs }, (_, index) => first + index);
      await Promise.all(indexes.map((index) => send(target.port, corpus, seed, index)));
      await target.release();
      for (const tls of [pki.clientTls(pki.alice), undefined]) {
        const channel = new MprpcChannel({
          host: "127.0.0.1",
          port: target.port,
          ...(tls && { tls }),
        });
        const Key = Buffer.from("key");
        const { Value } = await callUnary(channel, kvServerRpcMethods.Get, { Key });
        channel.close();
        if (!Key.equals(Value)) throw new Error(`seed ${seed}, after input ${first}: wrong reply`);
      }
    }
  } finally {
    await target.stop();
    pki.remove();
  }
}

async function send(
  port: number,
  corpus: Parameters<typeof mutate>[0],
  seed: number,
  index: number,
): Promise<void> {
  const prng = inputPrng(seed, index);
  const client = await rawClient(port);
  for (const piece of mutate(corpus, prng).chunks) {
    client.send(piece);
    // Sometimes wait for the provider's response, so that the next chunk arrives after the ClientHello.
    if (prng.chance(0.5)) await settled();
  }
  if (prng.chance(0.5)) client.socket.destroySoon();
  else client.socket.resetAndDestroy();
}

/** Captures the ClientHello of a real client. */
async function clientHello(): Promise<Buffer> {
  const server = await rawServer();
  const client = connectTls({ host: "127.0.0.1", port: server.port });
  client.on("error", () => {});
  while (server.connections.length === 0) await settled();
  const hello = await server.connections[0]!.receive(1);
  client.destroy();
  await server.close();
  return hello;
}
